package events

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// This file has the notice of a Break overtake the news that the lock is held.

// breakHolder breaks the only holder of "key".
func breakHolder(t *testing.T, m *redislock.LockManager, opts ...redislock.BreakOption) {
	synctest.Wait()
	info, err := m.Inspect(ctx, "key")
	require.NoError(t, err)
	require.Len(t, info.Holders, 1)
	require.NoError(t, m.Break(ctx, "key", info.Holders[0].ID, opts...))
	synctest.Wait()
}

func TestBreakNoticeVoidsAnInFlightGrant(t *testing.T) {
	for _, reads := range []bool{false, true} {
		harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
			other := b.Another(t).Manager
			harness.ListenForNotices(t, b.Manager)
			first := harness.Acquire(t, other, "key", time.Hour)
			wait := b.Manager.Lock
			if reads {
				wait = b.Manager.RLock
			}
			l := wait(ctx, "key", time.Hour)
			time.Sleep(time.Second)
			deliver := d.HoldIncoming("redislock:grant:")
			defer deliver()
			require.NoError(t, first.Unlock())
			breakHolder(t, other, redislock.WithBreakGrace(time.Hour))
			next, err := other.TryLock(ctx, "key", time.Hour)
			require.NoError(t, err, "nobody needs the grace period")

			deliver()
			require.ErrorIs(t, l.Wait().Err, redislock.ErrBroken)
			time.Sleep(time.Second)
			require.NoError(t, next.Unlock())
		})
	}
}

// Without the notice, the waiter finds its own broken value when it next asks.
func TestWaiterFindsItsGrantBroken(t *testing.T) {
	harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
		b.LoseNotices(t)
		other := b.Another(t).Manager
		first := harness.Acquire(t, other, "key", time.Second)
		l := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		defer d.HoldIncoming("redislock:grant:")()
		require.NoError(t, first.Unlock())
		breakHolder(t, other, redislock.WithBreakGrace(time.Hour))
		time.Sleep(2 * time.Second)
		require.ErrorIs(t, l.Err(), redislock.ErrBroken)
		require.Empty(t, b.Taken("key"), "nobody needs the grace period")
	})
}

func TestBreakNoticeVoidsAnInFlightAcquire(t *testing.T) {
	harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
		other := b.Another(t).Manager
		harness.ListenForNotices(t, b.Manager)
		deliver := d.HoldIncoming("+OK")
		defer deliver()
		tried := make(chan error, 1)
		go func() {
			_, err := b.Manager.TryLock(ctx, "key", time.Hour)
			tried <- err
		}()
		breakHolder(t, other)
		deliver()
		require.ErrorIs(t, harness.Receive(t, tried), redislock.ErrBroken)
	})
}

func TestBreakNoticeVoidsAnInFlightModeChange(t *testing.T) {
	harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
		other := b.Another(t).Manager
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		time.Sleep(time.Second)
		deliver := d.HoldIncoming("*6")
		defer deliver()
		converted := make(chan error, 1)
		go func() { converted <- l.Downgrade(ctx) }()
		breakHolder(t, other, redislock.WithBreakGrace(time.Hour))
		deliver()
		require.ErrorIs(t, harness.Receive(t, converted), redislock.ErrBroken)
		harness.RequireBroken(t, l)
		require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
		synctest.Wait()
		require.False(t, b.Server.Exists("key"), "its Unlock ends the grace period")
	})
}
