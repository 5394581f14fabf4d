package api

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// The first Wait decides: it fails for a lock that is lost by then, and releases nothing (G7).

// starts are the calls that return before the outcome is known.
var starts = map[string]func(*redislock.LockManager, time.Duration, ...redislock.LockOption) *redislock.Lock{
	"Lock": func(m *redislock.LockManager, ttl time.Duration, opts ...redislock.LockOption) *redislock.Lock {
		return m.Lock(ctx, "key", ttl, opts...)
	},
	"RLock": func(m *redislock.LockManager, ttl time.Duration, opts ...redislock.LockOption) *redislock.Lock {
		return m.RLock(ctx, "key", ttl, opts...)
	},
	"LockAll": func(m *redislock.LockManager, ttl time.Duration, opts ...redislock.LockOption) *redislock.Lock {
		return m.LockAll(ctx, []string{"key", "other"}, ttl, opts...)
	},
}

func forEachStart(t *testing.T, test func(t *testing.T, b *harness.Bubble, l *redislock.Lock), opts ...redislock.LockOption) {
	for name, start := range starts {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				harness.ListenForNotices(t, b.Manager)
				l := start(b.Manager, time.Minute, opts...)
				time.Sleep(time.Second)
				require.True(t, b.Server.Exists("key"))
				test(t, b, l)
			})
		})
	}
}

func requireLostBeforeWait(t *testing.T, l *redislock.Lock) {
	t.Helper()
	var r redislock.Result
	harness.RequireTakesAtMost(t, 0, func() { r = l.Wait() })
	require.ErrorIs(t, r.Err, redislock.ErrNotAcquired)
	require.ErrorIs(t, r.Err, redislock.ErrLost)
	require.Zero(t, r.Token)
	require.Zero(t, r.ValidUntil)
	require.Equal(t, r, l.Wait())
	require.True(t, harness.IsClosed(l.Done()))
}

func TestLateWaitFailsForAnExpiredLock(t *testing.T) {
	forEachStart(t, func(t *testing.T, b *harness.Bubble, l *redislock.Lock) {
		next := b.Another(t).Manager.Lock(ctx, "key", time.Hour)
		require.NoError(t, next.Wait().Err)
		requireLostBeforeWait(t, l)
		synctest.Wait()
		require.NoError(t, next.Unlock(), "the failed call has released another's key")
		stats := b.Manager.Stats()
		require.Zero(t, stats.Held)
		require.Positive(t, stats.Expired)
	})
}

func TestLateWaitSucceedsForARenewedLock(t *testing.T) {
	forEachStart(t, func(t *testing.T, _ *harness.Bubble, l *redislock.Lock) {
		time.Sleep(3 * time.Minute)
		harness.Serve(t, l)
	}, redislock.WithAutoRenew(time.Hour))
}

func TestWaitKeepsItsResultAfterALoss(t *testing.T) {
	forEachStart(t, func(t *testing.T, b *harness.Bubble, l *redislock.Lock) {
		first := l.Wait()
		require.NoError(t, first.Err)
		b.BreakGently(t)
		<-l.Done()
		require.Equal(t, first, l.Wait())
		synctest.Wait()
		require.True(t, b.Server.Exists("key"), "the grace period has ended under a holder")
	})
}

func TestFirstWaitAfterOwnUnlockReportsTheGrant(t *testing.T) {
	forEachStart(t, func(t *testing.T, _ *harness.Bubble, l *redislock.Lock) {
		require.NoError(t, l.Unlock())
		require.NoError(t, l.Wait().Err)
	})
}

func TestFailedWaitLeavesTheGracePeriodToUnlock(t *testing.T) {
	for name, begin := range map[string]func(*testing.T, *redislock.Lock){
		"by Token":   func(t *testing.T, l *redislock.Lock) { require.NotEmpty(t, l.Tokens()) },
		"by Settled": func(_ *testing.T, l *redislock.Lock) { <-l.Settled() },
	} {
		t.Run(name, func(t *testing.T) {
			forEachStart(t, func(t *testing.T, b *harness.Bubble, l *redislock.Lock) {
				begin(t, l)
				next := b.Another(t).Manager.LockAll(ctx, []string{"key", "other"}, time.Minute)
				b.BreakGently(t)
				<-l.Done()
				requireLostBeforeWait(t, l)
				require.ErrorIs(t, l.Wait().Err, redislock.ErrBroken)
				time.Sleep(10 * time.Second)
				harness.RequireWaiting(t, next)
				require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
				harness.RequireTakesAtMost(t, time.Second, func() { harness.Serve(t, next) })
			})
		})
	}
}

func TestFailedWaitWithoutUnlockEndsWithTheLease(t *testing.T) {
	forEachStart(t, func(t *testing.T, b *harness.Bubble, l *redislock.Lock) {
		next := b.Another(t).Manager.LockAll(ctx, []string{"key", "other"}, time.Minute)
		b.BreakGently(t)
		<-l.Done()
		requireLostBeforeWait(t, l)
		harness.RequireTakesAtMost(t, time.Minute+time.Second, func() { require.NoError(t, next.Wait().Err) })
		require.NoError(t, next.Unlock())
	}, redislock.WithAutoRenew(time.Hour))
}

func TestLateWaitFailsAfterReleaseValue(t *testing.T) {
	for name, same := range map[string]bool{"same manager": true, "another manager": false} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				l, releaser := b.Manager.Lock(ctx, "key", time.Minute, redislock.WithValue("job-7")), b.Manager
				if !same {
					releaser = b.Another(t).Manager
				}
				time.Sleep(time.Second)
				require.NoError(t, releaser.ReleaseValue(ctx, "key", "job-7"))
				<-l.Done()
				requireLostBeforeWait(t, l)
			})
		})
	}
}

func TestLateWaitFailsInAQuorum(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		l := q.Process().Lock(ctx, "key", time.Second)
		<-l.Done()
		requireLostBeforeWait(t, l)
	})
}
