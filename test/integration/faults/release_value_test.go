package faults

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

// The holder does not renew, and hears no keyspace events.
func TestReleaseValueNotifiesTheHolderWhateverTheCallerDoesNext(t *testing.T) {
	callers := map[string]func(t *testing.T, b *harness.Bubble, d *harness.Delayer, value string){
		"it closes": func(t *testing.T, b *harness.Bubble, _ *harness.Delayer, value string) {
			require.NoError(t, b.Manager.ReleaseValue(ctx, "key", value))
			require.NoError(t, b.Manager.Close())
		},
		"it loses the reply": func(t *testing.T, b *harness.Bubble, _ *harness.Delayer, value string) {
			script := "redis.pcall" // the text follows a digest that Redis does not know
			b.Loses.Store(&script)
			require.NoError(t, b.Manager.ReleaseValue(ctx, "key", value))
			require.Nil(t, b.Loses.Load())
		},
		"its context ends": func(t *testing.T, b *harness.Bubble, d *harness.Delayer, value string) {
			deliver := d.HoldRequest("redis.pcall")
			short, cancel := context.WithTimeout(ctx, time.Millisecond)
			defer cancel()
			require.ErrorIs(t, b.Manager.ReleaseValue(short, "key", value), context.DeadlineExceeded)
			deliver()
		},
	}
	for name, release := range callers {
		for kind, opts := range map[string][]redislock.LockOption{"generated": nil, "chosen": {redislock.WithValue("my value")}} {
			t.Run(name+", "+kind, func(t *testing.T) {
				harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
					holder := b.Another(t).Manager
					l := harness.Acquire(t, holder, "key", time.Hour, opts...)
					time.Sleep(time.Minute)
					release(t, b, d, l.Value())
					synctest.Wait()
					require.ErrorIs(t, l.Err(), redislock.ErrLost)
					require.NotErrorIs(t, l.Err(), redislock.ErrBroken)
					require.ErrorContains(t, l.Err(), `released by "me`)
					time.Sleep(protocol.BrokenMargin + time.Millisecond)
					require.Empty(t, b.Taken("key"))
				})
			})
		}
	}
}

func TestReleaseValueUnlocksALockOfTheSameManager(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		outer := harness.Acquire(t, b.Manager, "key", time.Minute)
		inner := b.EnterAgain(t, outer)
		require.NoError(t, b.Manager.ReleaseValue(ctx, "key", outer.Value()))
		require.ErrorIs(t, outer.Err(), redislock.ErrReleased)
		require.ErrorIs(t, inner.Err(), redislock.ErrReleased)
		require.False(t, b.Server.Exists("key"))
	})
}

func TestReleaseValueLeavesReadersAndAGracePeriodAlone(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		reader := harness.AcquireRead(t, b.Manager, "read", time.Minute)
		require.ErrorIs(t, other.ReleaseValue(ctx, "read", b.Client.Get(ctx, "read").Val()), redislock.ErrNotHeld)
		require.NoError(t, reader.Extend(ctx, time.Minute))

		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		require.NoError(t, other.Break(ctx, "key", harness.ManagerID(l), redislock.WithBreakGrace(time.Minute)))
		require.ErrorIs(t, other.ReleaseValue(ctx, "key", l.Value()), redislock.ErrNotHeld)
		require.Equal(t, "key", b.Taken("key"))
	})
}

// Each lock is asked for its value at one moment of its life. That value must never release the next holder.
func TestExposedValueIdentifiesOneHolder(t *testing.T) {
	harness.SkipIfShort(t)
	linger := redislock.WithLinger(10 * time.Millisecond)
	for _, moment := range []string{"waiting", "held", "released"} {
		// play passes the key from a lock that may still wait for before to the one that next returns.
		play := func(t *testing.T, b *harness.Bubble, before, l *redislock.Lock, next func() *redislock.Lock) {
			var value string
			at := func(now string) {
				if now == moment {
					value = l.Value()
				}
			}
			at("waiting")
			_ = before.Unlock()
			require.NoError(t, l.Wait().Err)
			if at("held"); value != "" {
				require.Equal(t, value, b.Client.Get(ctx, "key").Val())
			}
			require.NoError(t, l.Unlock())
			successor := next()
			require.NoError(t, successor.Wait().Err)
			at("released")
			require.Equal(t, value, l.Value())
			require.Equal(t, moment == "released", inside.ValueOf(l) == inside.ValueOf(successor), "only an unseen value is passed on")
			require.ErrorIs(t, b.Another(t).Manager.ReleaseValue(ctx, "key", value), redislock.ErrNotHeld)
			require.NoError(t, successor.Extend(ctx, time.Minute))
		}
		t.Run("first of a local handover, "+moment, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				holder, line := b.Queue(t, 6)
				play(t, b, holder, line[0], func() *redislock.Lock { return line[1] })
			})
		})
		t.Run("follower, "+moment, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				line := b.LocalHandover(t)
				play(t, b, line[0], line[1], func() *redislock.Lock { return line[2] })
			})
		})
		t.Run("lingering, "+moment, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
				time.Sleep(time.Second) // a new fence is ahead of the clock
				lock := func() *redislock.Lock { return b.Manager.Lock(ctx, "key", time.Minute, linger) }
				play(t, b, nil, lock(), lock)
			})
		})
	}
}

// Another program may have read the value in Redis.
func TestReleaseValueEndsLingering(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		time.Sleep(time.Second)
		linger := redislock.WithLinger(10 * time.Millisecond)
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute, linger).Unlock())
		require.NoError(t, b.Manager.ReleaseValue(ctx, "key", b.Client.Get(ctx, "key").Val()))
		harness.Acquire(t, b.Another(t).Manager, "key", time.Minute)
		_, err := b.Manager.TryLock(ctx, "key", time.Minute, linger)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
	})
}

func TestLastHolderOfALingeringKeyLearnsThatItIsGone(t *testing.T) {
	harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
		harness.ListenForNotices(t, b.Manager)
		time.Sleep(time.Second)
		linger := redislock.WithLinger(10 * time.Millisecond)
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute, linger).Unlock())
		b.Server.Del("key")
		l := harness.Acquire(t, b.Manager, "key", time.Minute, linger)
		require.Empty(t, b.Taken("key"), "it was granted in memory")
		time.Sleep(200 * time.Millisecond)
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
	})
}

// The manager never subscribes, so only a question can tell it that its lock is gone.
func TestCustomValueIsRefusedOnlyWhileItsLockHoldsTheKey(t *testing.T) {
	deaf := []redislock.Option{redislock.WithPolling(time.Second), redislock.WithKeyspaceEvents(redislock.KeyspaceOff)}
	test := func(t *testing.T, m, other *redislock.LockManager) {
		owner := redislock.WithValue("worker")
		l := harness.Acquire(t, m, "key", time.Hour, owner)
		for _, acquire := range []func(context.Context, string, time.Duration, ...redislock.LockOption) (*redislock.Lock, error){m.TryLock, m.Acquire} {
			_, err := acquire(ctx, "key", time.Hour, owner)
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
			require.NoError(t, l.Err())

			require.NoError(t, other.ReleaseValue(ctx, "key", "worker"))
			synctest.Wait()
			next, err := acquire(ctx, "key", time.Hour, owner)
			require.NoError(t, err)
			require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
			require.NoError(t, next.Extend(ctx, time.Hour))
			l = next
		}
		require.NoError(t, l.Unlock())
	}
	harness.InBubbleOf(t, &harness.Bubble{Own: deaf}, func(t *testing.T, b *harness.Bubble) { test(t, b.Manager, b.Another(t).Manager) })
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		test(t, q.Process(deaf...).LockManager, q.Process().LockManager)
	})
}
