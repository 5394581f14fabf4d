package api

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

// Several managers may go by the same owner value, as two services that both call
// themselves "worker": they exclude each other all the same.

func TestEqualValuesExcludeEachOther(t *testing.T) {
	harness.Parallel(t)
	harness.OnEach(t, func(t *testing.T, client *redis.Client) {
		a, b, c := harness.NewManager(t, client), harness.NewManager(t, client), harness.NewManager(t, client)
		holder := harness.Acquire(t, a, "key", time.Minute, harness.WorkerValue)
		for range 3 { // by plain commands first, then by the script
			_, err := b.TryLock(ctx, "key", time.Minute, harness.WorkerValue)
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
		}
		leaves, cancel := context.WithCancel(ctx)
		defer cancel()
		left := b.Lock(leaves, "key", time.Minute, harness.WorkerValue)
		harness.AwaitWaiters(t, client, "key", 1)
		next := c.Lock(ctx, "key", time.Minute, harness.WorkerValue)
		harness.AwaitWaiters(t, client, "key", 2)
		cancel()
		require.ErrorIs(t, harness.Soon(t, left).Err, context.Canceled)
		harness.AwaitWaiters(t, client, "key", 1)
		_, err := b.TryLock(ctx, "key", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired, "who left has taken the key away from its holder")
		require.NoError(t, holder.Extend(ctx, time.Minute))
		require.Zero(t, next.Token(), "two holders")

		require.NoError(t, holder.Unlock())
		require.NoError(t, harness.Soon(t, next).Err, "it is not told of its grant")
		var again *redislock.Lock
		harness.Eventually(t, "the answer has come to who left by the same value", func() bool {
			again = b.Lock(ctx, "key", time.Minute, harness.WorkerValue)
			return !errors.Is(again.Err(), redislock.ErrInvalidArgument)
		})
		// A look of the holder's that its grant has crossed may have put it into the line
		// again, for a moment.
		harness.Eventually(t, "the other has joined", func() bool {
			queue := protocol.KeysOf("key").Queue
			return slices.ContainsFunc(client.ZRange(ctx, queue, 0, -1).Val(), func(member string) bool {
				return strings.HasPrefix(member, inside.Of(b).ID()+":")
			})
		})
		require.NoError(t, next.Unlock())
		harness.Serve(t, again)
		harness.RequireClean(t, client)
	})
}

// Looks at the end of each lease do not take the next holder's value for their own.
func TestRecheckDoesNotMistakeAnEqualValueForItsOwn(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Client.Set(ctx, "key", "worker", time.Hour).Err())
		l := b.Manager.Lock(ctx, "key", time.Second, harness.WorkerValue)
		time.Sleep(time.Minute)
		require.Zero(t, l.Token())
		b.Server.Del("key")
		require.NoError(t, l.Wait().Err)
		require.NoError(t, l.Unlock())
	})
}

// A look that was under way as the lock was granted does not leave it in the line, where it
// would be granted again when it is over.
func TestCustomValueIsNotGrantedTwice(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		holder := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		l := b.Manager.Lock(ctx, "key", 10*time.Second, harness.WorkerValue)
		harness.AwaitWaiters(t, b.Client, "key", 1)
		time.Sleep(time.Second)
		w.Next.Store(&harness.Fate{Before: 100 * time.Millisecond})
		inside.Of(b.Manager).Recheck("key")
		time.Sleep(50 * time.Millisecond)
		require.NoError(t, holder.Unlock())
		require.NoError(t, l.Wait().Err)
		require.Zero(t, harness.Waiters(t, b.Client, "key"))
		time.Sleep(time.Second)
		require.Zero(t, harness.Waiters(t, b.Client, "key"), "it stands in the line that it has left")
		require.Equal(t, "worker", b.Client.Get(ctx, "key").Val())
		require.NoError(t, l.Extend(ctx, time.Minute))
		require.NoError(t, l.Unlock())
	})
}

// A lock that was lost, and is unlocked late, leaves a later lock by the same value
// alone, whether that is of the same manager or of another.
func TestUnlockOfALostLockKeepsALaterLockWithTheSameValue(t *testing.T) {
	harness.SkipIfShort(t)
	for how, lose := range map[string]func(b *harness.Bubble, l *redislock.Lock){
		"its lease is over": func(*harness.Bubble, *redislock.Lock) { time.Sleep(time.Hour) },
		"its key was taken away": func(b *harness.Bubble, l *redislock.Lock) {
			b.Server.Del("key")
			_ = l.Extend(ctx, time.Hour)
		},
	} {
		for _, managers := range []string{"same manager", "another manager"} {
			t.Run(how+", "+managers, func(t *testing.T) {
				harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
					m := b.Manager
					if managers == "another manager" {
						m = b.Another(t).Manager
					}
					lost := harness.Acquire(t, b.Manager, "key", time.Hour, harness.WorkerValue)
					lose(b, lost)
					require.True(t, harness.IsClosed(lost.Done()))
					later := harness.Acquire(t, m, "key", time.Minute, harness.WorkerValue)
					require.ErrorIs(t, lost.Unlock(), redislock.ErrLost)
					synctest.Wait()
					require.True(t, b.Server.Exists("key"), "the later lock's key was removed")
					require.NoError(t, later.Extend(ctx, time.Minute))
					require.NoError(t, later.Unlock())
				})
			})
		}
	}
}

// What the value can tell is not given away: the answer to the first attempt is lost,
// and the next recognises what that has done.
func TestOwnAttemptWithACustomValueIsRecognized(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		w.Next.Store(&harness.Fate{Lost: true})
		l := harness.Acquire(t, b.Manager, "key", time.Hour, harness.WorkerValue)
		require.Less(t, l.Wait().Waited, time.Second)
		require.NoError(t, l.Unlock())
		require.False(t, b.Server.Exists("key"))

		cancellable, cancel := context.WithCancel(ctx)
		w.Next.Store(&harness.Fate{After: 200 * time.Millisecond, Lost: true})
		l = b.Manager.Lock(cancellable, "key", time.Hour, harness.WorkerValue)
		time.Sleep(100 * time.Millisecond)
		cancel()
		require.ErrorIs(t, l.Wait().Err, context.Canceled)
		time.Sleep(time.Second)
		require.False(t, b.Server.Exists("key"), "the key is left behind")
	})
}

// A request over a connection that has gone silent is not sent again: carried out late
// it would take the key in the name of a later lock.
func TestCustomValueIsNotSentTwice(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		w.Next.Store(&harness.Fate{Before: harness.Lateness})
		l := harness.Acquire(t, b.Manager, "key", time.Hour, harness.WorkerValue)
		require.Equal(t, harness.Lateness, l.Wait().Waited)
		require.NoError(t, l.Unlock())
	})
}

// A grant that crosses with a cancellation is given on, as of any other lock: both
// orders, and both ways to be told.
func TestGrantOfACustomValueRacesWithCancellation(t *testing.T) {
	for _, releaser := range []string{"same manager", "another manager"} {
		t.Run(releaser, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				other := b.Another(t)
				m := other.Manager
				if releaser == "same manager" {
					m = b.Manager
				}
				w := harness.NewWire(b)
				for _, f := range []harness.Fate{{Before: 200 * time.Millisecond}, {After: 200 * time.Millisecond}} {
					holder := harness.Acquire(t, m, "key", time.Hour)
					cancellable, cancel := context.WithCancel(ctx)
					l := b.Manager.Lock(cancellable, "key", time.Hour, harness.WorkerValue)
					synctest.Wait()
					time.Sleep(2 * time.Second)
					if releaser == "same manager" {
						w.Next.Store(&f)
						go func() { _ = holder.Unlock() }()
						synctest.Wait()
						cancel()
					} else {
						w.Next.Store(&f)
						cancel()
						synctest.Wait()
						require.NoError(t, holder.Unlock())
					}
					l.Wait()
					time.Sleep(time.Second)
					require.False(t, b.Server.Exists("key"), "the line stands until the lease ends")
					require.Zero(t, harness.Waiters(t, b.Client, "key"))
				}
			})
		})
	}
}

// A release whose time has come too late, as Redis was out of reach, slow, or had too much
// to do, takes away nothing of what has the same value since.
func TestLateReleaseKeepsALaterLockWithTheSameValue(t *testing.T) {
	const ttl = 5 * time.Second
	for name, delay := range map[string]func(b *harness.Bubble, w *harness.Wire){
		"it is sent again": func(b *harness.Bubble, w *harness.Wire) { w.BreakReleases(ttl) },
		"it waits its turn": func(b *harness.Bubble, w *harness.Wire) {
			for _, key := range []string{"one", "another"} { // as many requests as may be under way
				w.Next.Store(&harness.Fate{After: harness.Lateness})
				b.Manager.Lock(ctx, key, time.Hour)
				synctest.Wait()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				other, w := b.Another(t), harness.NewWire(b)
				require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
				l := harness.Acquire(t, b.Manager, "key", ttl, harness.WorkerValue)
				time.Sleep(time.Until(l.ValidUntil()) - 100*time.Millisecond) // not lost yet
				delay(b, w)
				go func() { _ = l.Unlock() }()
				later := harness.Acquire(t, other.Manager, "key", time.Minute, harness.WorkerValue)
				time.Sleep(10 * time.Second)
				require.NoError(t, later.Extend(ctx, time.Minute), "the later lock's key was removed")
				require.NoError(t, later.Unlock())
			})
		})
	}
}

// The same holds for the release of a caller that has left, and whose answer was lost, so that it does not know whether
// it holds the key.
func TestLateReleaseOfACancelledCallKeepsALaterLockWithTheSameValue(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other, w := b.Another(t), harness.NewWire(b)
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		w.Next.Store(&harness.Fate{After: 100 * time.Millisecond, Lost: true})
		cancellable, cancel := context.WithCancel(ctx)
		l := b.Manager.Lock(cancellable, "key", time.Second, harness.WorkerValue)
		time.Sleep(50 * time.Millisecond)
		cancel()
		w.BreakReleases(1500 * time.Millisecond)
		require.ErrorIs(t, l.Wait().Err, context.Canceled)
		later := harness.Acquire(t, other.Manager, "key", time.Minute, harness.WorkerValue)
		time.Sleep(10 * time.Second)
		require.NoError(t, later.Extend(ctx, time.Minute), "the later lock's key was removed")
		require.NoError(t, later.Unlock())
	})
}

func TestEqualValuesExcludeEachOtherInAQuorum(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	a, c := ns.Manager(), ns.Manager()
	holder := harness.Acquire(t, a, "key", time.Minute, harness.WorkerValue)
	_, err := c.TryLock(ctx, "key", time.Minute, harness.WorkerValue)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.NoError(t, holder.Extend(ctx, time.Minute), "its keys were removed")
	require.NoError(t, holder.Unlock())
	harness.WithShortLease(t, func(ttl time.Duration) bool {
		key := "lost" + ttl.String()
		lost, ok := harness.AcquireShort(t, a, key, ttl, harness.WorkerValue)
		if !ok {
			return false
		}
		<-lost.Done()
		later := harness.Acquire(t, c, key, time.Minute, harness.WorkerValue)
		require.ErrorIs(t, lost.Unlock(), redislock.ErrLost)
		require.NoError(t, later.Extend(ctx, time.Minute), "the later lock's keys were removed")
		require.NoError(t, later.Unlock())
		return true
	})
	ns.RequireClean("key")
}

// The signal of a loss comes a little before the lease ends. Whoever has heard it may ask for
// the key anew by the same owner value, and need not wait until it is forgotten.
func TestValueIsReusableAsSoonAsItsLockIsLost(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Second, harness.WorkerValue)
		<-l.Done()
		require.True(t, time.Now().Before(l.ValidUntil()))
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Second, harness.WorkerValue).Unlock())
	})
}
