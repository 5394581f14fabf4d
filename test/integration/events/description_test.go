package events

import (
	"maps"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2/server"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

func holdersOf(t *testing.T, b *harness.Bubble) (holders []redislock.Party, at time.Time) {
	t.Helper()
	synctest.Wait()
	info, err := b.Manager.Inspect(ctx, "key")
	require.NoError(t, err)
	return info.Holders, info.At
}

// waysToHold has a function for each way to hold "key", which returns the locks that make up one holder.
var waysToHold = map[string]func(t *testing.T, b *harness.Bubble, opts ...redislock.LockOption) []*redislock.Lock{
	"exclusive": func(t *testing.T, b *harness.Bubble, opts ...redislock.LockOption) []*redislock.Lock {
		return []*redislock.Lock{harness.Acquire(t, b.Manager, "key", time.Minute, opts...)}
	},
	"reader": func(t *testing.T, b *harness.Bubble, opts ...redislock.LockOption) []*redislock.Lock {
		return []*redislock.Lock{harness.AcquireRead(t, b.Manager, "key", time.Minute, opts...)}
	},
	"permits": func(t *testing.T, b *harness.Bubble, opts ...redislock.LockOption) []*redislock.Lock {
		l, err := b.Manager.Semaphore("key", 5).Acquire(ctx, 2, time.Minute, opts...)
		require.NoError(t, err)
		return []*redislock.Lock{l}
	},
	"downgraded": func(t *testing.T, b *harness.Bubble, opts ...redislock.LockOption) []*redislock.Lock {
		l := harness.Acquire(t, b.Manager, "key", time.Minute, opts...)
		synctest.Wait()
		require.NoError(t, l.Downgrade(ctx))
		return []*redislock.Lock{l}
	},
}

func requireNoDescription(t *testing.T, b *harness.Bubble) {
	t.Helper()
	synctest.Wait()
	for _, key := range b.Keys() {
		require.NotRegexp(t, "^redislock:(description|about):", key)
	}
}

func TestNoteIsShownInEveryModeAndEndsWithTheLock(t *testing.T) {
	harness.SkipIfShort(t)
	for name, hold := range waysToHold {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				note := map[string]string{"job": "4 2"}
				l := hold(t, b, redislock.WithNote(note), redislock.WithAutoRenew(time.Hour))[0]
				for _, age := range []time.Duration{0, 10 * time.Minute} {
					time.Sleep(age)
					holders, at := holdersOf(t, b)
					require.Equal(t, note, holders[0].Note)
					require.WithinDuration(t, at.Add(-age), holders[0].Since, 10*time.Millisecond)
				}
				require.NoError(t, l.Unlock())
				requireNoDescription(t, b)
			})
		})
	}
}

func TestEachSharedHolderHasItsOwnNote(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		want, got := make(map[string]string), make(map[string]string)
		for _, job := range []string{"a", "b", "c"} {
			l := harness.AcquireRead(t, b.Manager, "key", time.Minute, redislock.WithNote(map[string]string{"job": job}))
			defer l.Unlock()
			want[harness.ManagerID(l)] = job
		}
		holders, _ := holdersOf(t, b)
		for _, p := range holders {
			got[p.ID] = p.Note["job"]
		}
		require.Equal(t, want, got)
	})
}

func TestLongHoldShowsItsAgeAndToken(t *testing.T) {
	harness.SkipIfShort(t)
	ways := map[string]func(*testing.T, *harness.Bubble, ...redislock.LockOption) []*redislock.Lock{
		"one of several keys": func(t *testing.T, b *harness.Bubble, opts ...redislock.LockOption) []*redislock.Lock {
			return []*redislock.Lock{harness.AcquireAll(t, b.Manager, []string{"key", "other"}, time.Minute, opts...)}
		},
		"group of readers": func(t *testing.T, b *harness.Bubble, opts ...redislock.LockOption) []*redislock.Lock {
			writer := harness.Acquire(t, b.Manager, "key", time.Minute)
			readers := []*redislock.Lock{b.Manager.RLock(ctx, "key", time.Minute, opts...), b.Manager.RLock(ctx, "key", time.Minute, opts...)}
			time.Sleep(10 * time.Second) // a wait is not part of the hold
			require.NoError(t, writer.Unlock())
			require.NoError(t, readers[1].Wait().Err)
			return readers
		},
		"after a local handover": func(t *testing.T, b *harness.Bubble, opts ...redislock.LockOption) []*redislock.Lock {
			all := b.LocalHandover(t, opts...)
			time.Sleep(20 * time.Millisecond)
			require.NoError(t, all[0].Unlock())
			require.NoError(t, all[1].Wait().Err)
			for _, l := range all[2:] {
				_ = l.Unlock() // it leaves the line
			}
			return all[1:2]
		},
	}
	maps.Copy(ways, waysToHold)
	for name, hold := range ways {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				locks := hold(t, b, redislock.WithAutoRenew(time.Hour))
				began := time.Now()
				for _, pause := range []time.Duration{3 * time.Second, 10 * time.Minute} {
					time.Sleep(pause)
					holders, at := holdersOf(t, b)
					require.WithinDuration(t, at.Add(-time.Since(began)), holders[0].Since, 10*time.Millisecond)
					require.Equal(t, locks[0].Tokens()["key"], holders[0].Token)
				}
				for _, l := range locks {
					require.NoError(t, l.Unlock())
				}
				requireNoDescription(t, b)
			})
		})
	}
}

func TestMetadataIsWrittenRarelyAndOnlyForLongHolds(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Client.Ping(ctx).Err()) // which starts the server
		var writes atomic.Int32
		b.Server.Server().SetPreHook(func(_ *server.Peer, command string, args ...string) bool {
			if command == "SET" && args[0] == protocol.DescriptionOf("key", "") {
				writes.Add(1)
			}
			return false
		})
		hold := func(d time.Duration) {
			l := harness.Acquire(t, b.Manager, "key", 3*time.Second, redislock.WithAutoRenew(time.Hour))
			time.Sleep(d)
			require.NoError(t, l.Unlock())
		}
		for range 5 {
			hold(1900 * time.Millisecond)
		}
		require.Zero(t, writes.Load())
		hold(290 * time.Second)
		require.EqualValues(t, 5, writes.Load(), "once a minute")
	})
}

func TestDetachedLockKeepsItsMetadata(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute, redislock.WithNote(map[string]string{"job": "42"}))
		require.NoError(t, l.Detach())
		holders, _ := holdersOf(t, b)
		require.Equal(t, "42", holders[0].Note["job"])
	})
}
