package sharing

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// One key of several was re-entered. It stays taken until the inner lock is released as well.
func TestReenteredKeyOutlastsLockAll(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		outer := b.Manager.LockAll(ctx, []string{"key", "other"}, time.Minute)
		inner := b.EnterAgain(t, outer)
		require.NoError(t, outer.Unlock())
		_, err := b.Another(t).Manager.TryLock(ctx, "key", time.Minute)
		require.NoError(t, inner.Err())
		require.ErrorIs(t, err, redislock.ErrNotAcquired, "two callers hold the key")
		require.NoError(t, inner.Unlock())
		require.Empty(t, b.Taken("key", "other"))
	})
}

// Both calls of Unlock return when a lock of several keys and its inner lock are released together.
func TestLockAllAndItsInnerLockAreReleasedTogether(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		outer := b.Manager.LockAll(ctx, []string{"key", "other"}, time.Minute)
		inner := b.EnterAgain(t, outer)
		b.Delay.Store(int64(10 * time.Millisecond))
		returned := make(chan error, 2)
		for _, l := range []*redislock.Lock{outer, inner} {
			go func() { returned <- l.Unlock() }()
			synctest.Wait()
		}
		time.Sleep(time.Second)
		require.Len(t, returned, 2, "Unlock hangs")
	})
}

// A holder who got the lock in memory becomes a reader, and stays one.
func TestDowngradeAfterLocalHandoverKeepsTheLock(t *testing.T) {
	harness.SkipIfShort(t)
	for _, turn := range []int{0, 1, 5} {
		t.Run(fmt.Sprint(turn), func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				waiting := b.LocalHandover(t)
				time.Sleep(time.Millisecond)
				for _, l := range waiting[:turn] {
					harness.Serve(t, l)
				}
				require.NoError(t, waiting[turn].Wait().Err)
				time.Sleep(time.Millisecond)
				require.NoError(t, waiting[turn].Downgrade(ctx))
				time.Sleep(time.Second)
				require.NoError(t, waiting[turn].Err())
				for _, l := range waiting[turn:] {
					harness.Serve(t, l)
				}
			})
		})
	}
}

// Two inner locks asked for renewals. They go on for the second after the first was released.
func TestRenewalsGoOnForTheSecondInnerLock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		outer := b.Manager.Lock(ctx, "key", time.Minute)
		first := b.EnterAgain(t, outer, redislock.WithAutoRenew(time.Hour))
		second := b.EnterAgain(t, outer, redislock.WithAutoRenew(time.Hour))
		require.NoError(t, first.Unlock())
		time.Sleep(2 * time.Minute)
		require.NoError(t, second.Err())
	})
}

// An inner lock cannot get around the rule that a lock with a minimum hold keeps its mode.
func TestInnerLockDoesNotDowngradeAMinimumHold(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		outer := b.Manager.Lock(ctx, "key", time.Minute, redislock.WithMinHold(5*time.Second))
		inner := b.EnterAgain(t, outer)
		require.NoError(t, outer.Unlock())
		downgraded, released := inner.Downgrade(ctx), inner.Unlock()
		time.Sleep(10 * time.Second)
		require.False(t, b.Server.Exists("key"), "Downgrade: %v; Unlock: %v", downgraded, released)
	})
}

// The grace period ends when the last holder unlocks, also if that is an inner lock.
func TestGracePeriodEndsWhenTheReentrantLockUnlocks(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		outer := b.Manager.Lock(ctx, "key", time.Minute)
		inner := b.EnterAgain(t, outer)
		require.NoError(t, outer.Unlock())
		b.BreakGently(t)
		require.ErrorIs(t, inner.Unlock(), redislock.ErrBroken)
		time.Sleep(time.Second)
		require.False(t, b.Server.Exists("key"))
	})
}

// The grace period lasts while an inner lock is still finishing its work.
func TestGracePeriodCoversTheReentrantLock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		outer := b.Manager.Lock(ctx, "key", time.Minute)
		b.EnterAgain(t, outer)
		b.BreakGently(t)
		require.ErrorIs(t, outer.Unlock(), redislock.ErrBroken)
		time.Sleep(time.Second)
		require.True(t, b.Server.Exists("key"))
	})
}

// A closed manager refuses a re-entry, whether or not it needs a longer lease.
func TestClosedManagerRefusesReentry(t *testing.T) {
	for _, ttl := range []time.Duration{time.Second, time.Hour} {
		t.Run(ttl.String(), func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				within := harness.InsideOf(t, b.Manager.Lock(ctx, "key", time.Minute))
				require.NoError(t, b.Manager.Close())
				inner := b.Manager.Lock(within, "key", ttl, redislock.WithReentry())
				time.Sleep(20 * time.Second)
				require.True(t, harness.IsClosed(inner.Settled()), "it hangs")
				require.ErrorIs(t, inner.Wait().Err, redislock.ErrClosed)
			})
		})
	}
}

// Close fails an inner lock that waits for a longer lease, as it does every waiter.
func TestCloseFailsAWaitingInnerLock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		within := harness.InsideOf(t, b.Manager.Lock(ctx, "key", time.Minute))
		b.Frozen.Store(true)
		inner := b.Manager.Lock(within, "key", time.Hour, redislock.WithReentry())
		synctest.Wait()
		_ = b.Manager.Close() // Redis does not answer
		require.ErrorIs(t, inner.Err(), redislock.ErrClosed)
	})
}

// The grace period ends when all readers who came together have unlocked.
func TestGraceEndsWithTheLastReaderOfAGroup(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		readers := b.ReadTogether(t)
		b.BreakGently(t)
		for _, l := range readers {
			require.ErrorIs(t, l.Unlock(), redislock.ErrBroken)
		}
		time.Sleep(time.Second)
		require.False(t, b.Server.Exists("key"))
	})
}

// A reader re-enters with renewals. The lease of another reader, who only came at the same time, ends as usual.
func TestInnerReaderDoesNotRenewOtherReaders(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		readers := b.ReadTogether(t)
		inner := b.Manager.RLock(harness.InsideOf(t, readers[0]), "key", time.Minute, redislock.WithReentry(), redislock.WithAutoRenew(time.Hour))
		time.Sleep(5 * time.Minute)
		require.NoError(t, inner.Err())
		require.ErrorIs(t, readers[1].Err(), redislock.ErrLost)
	})
}

// A lock that was handed over in memory goes on in another process, and the waiters follow it.
func TestResumeAfterLocalHandover(t *testing.T) {
	for turn := range 2 {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			waiting := b.LocalHandover(t)
			for _, l := range waiting[:turn] {
				harness.Serve(t, l)
			}
			require.NoError(t, waiting[turn].Wait().Err)
			handle := waiting[turn].Handle()
			require.NoError(t, waiting[turn].Detach())
			resumed, err := b.Another(t).Manager.Resume(ctx, handle, time.Minute)
			require.NoError(t, err)
			time.Sleep(time.Second)
			require.False(t, harness.IsClosed(waiting[turn+1].Settled()))
			require.NoError(t, resumed.Unlock())
			for _, l := range waiting[turn+1:] {
				harness.Serve(t, l)
			}
		})
	}
}

// The outer lock was unlocked, and the inner one waits for a longer lease that Redis has granted but never confirms.
// When the lease that is known here ends, nobody is left to unlock, so the manager releases the key.
func TestKeyThatIsLostBetweenOuterAndInnerLockIsReleased(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		outer := b.Manager.Lock(ctx, "key", time.Second)
		within := harness.InsideOf(t, outer)
		b.Server.SetTTL("key", time.Hour)
		b.Delay.Store(int64(2 * time.Second))
		inner := b.Manager.Lock(within, "key", time.Hour, redislock.WithReentry())
		require.NoError(t, outer.Unlock())
		require.ErrorIs(t, inner.Wait().Err, redislock.ErrLost)
		b.Delay.Store(0)
		time.Sleep(10 * time.Second)
		require.False(t, b.Server.Exists("key"))
	})
}

// G18: an inner lock that waits for a slow extension is not deadlocked with its outer lock, even if the search of
// another session comes to it meanwhile.
func TestReentrantLockWaitingForItsLeaseIsNotADeadlock(t *testing.T) {
	b := &harness.Bubble{Own: []redislock.Option{redislock.WithDeadlockTimeout(10 * time.Millisecond)}}
	harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		outer := harness.Acquire(t, b.Manager, "key", time.Minute)
		session := harness.InsideOf(t, outer)
		other := b.Another(t).Manager
		searching := harness.InsideOf(t, harness.Acquire(t, other, "other", time.Minute))
		time.Sleep(time.Second)
		behind := other.Lock(searching, "key", time.Minute)
		time.Sleep(5 * time.Millisecond)
		w.Next.Store(&harness.Fate{Before: 200 * time.Millisecond})
		harness.Serve(t, b.Manager.Lock(session, "key", time.Hour, redislock.WithReentry()))
		require.NoError(t, outer.Unlock())
		harness.Serve(t, behind)
	})
}
