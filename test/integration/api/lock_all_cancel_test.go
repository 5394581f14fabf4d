package api

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// How calls for several keys end, and how long that takes at most.

// However the wait ends, nothing is held any more when Wait returns, nor does anybody stand in a
// line.
func TestCancelledLockAllLeavesNothingHeld(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Another(t).Manager, "b", time.Hour)
		keys := []string{"a", "b", "c"}
		requireNothing := func(l *redislock.Lock) {
			t.Helper()
			require.False(t, b.Server.Exists("a"), "a is still held")
			synctest.Wait() // its place in the line is given back behind it
			require.Zero(t, harness.Waiters(t, b.Client, "b"))
			require.True(t, harness.IsClosed(l.Done()) && harness.IsClosed(l.Settled()))
			require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
		}

		within, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		l := b.Manager.LockAll(within, keys, time.Second)
		harness.RequireError(t, l.Wait().Err, "lockall", "b", "context deadline exceeded")
		require.ErrorIs(t, l.Wait().Err, context.DeadlineExceeded)
		require.ErrorAs(t, l.Wait().Err, new(*redislock.HeldError))
		requireNothing(l)

		l = b.Manager.LockAll(ctx, keys, time.Second, redislock.WithWaitTimeout(10*time.Second))
		harness.RequireError(t, l.Wait().Err, "lockall", "b", "lock not acquired: its turn did not come within 10s")
		require.ErrorIs(t, l.Wait().Err, redislock.ErrNotAcquired)
		require.NotErrorIs(t, l.Wait().Err, context.DeadlineExceeded)
		require.NotErrorIs(t, l.Wait().Err, context.Canceled)
		require.ErrorAs(t, l.Wait().Err, new(*redislock.HeldError))
		requireNothing(l)

		l = b.Manager.LockAll(ctx, keys, time.Second)
		require.Equal(t, "ab", b.Taken(keys...))
		require.NoError(t, l.Unlock())
		require.ErrorIs(t, l.Wait().Err, redislock.ErrReleased)
		require.NotErrorAs(t, l.Wait().Err, new(*redislock.HeldError))
		requireNothing(l)

		l = b.Manager.LockAll(ctx, keys, time.Second)
		require.Equal(t, "ab", b.Taken(keys...))
		require.NoError(t, b.Manager.Shutdown(ctx))
		require.ErrorIs(t, l.Wait().Err, redislock.ErrClosed)
		require.NotErrorAs(t, l.Wait().Err, new(*redislock.HeldError))
		requireNothing(l)
		require.ErrorIs(t, b.Manager.LockAll(ctx, keys, time.Second).Wait().Err, redislock.ErrClosed)
		require.NoError(t, holder.Unlock())
	})
}

func TestCloseEndsAWaitingLockAll(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Another(t).Manager, "b", time.Hour)
		l := b.Manager.LockAll(ctx, []string{"a", "b"}, time.Hour)
		used := b.Manager.LockAll(ctx, []string{"c", "d"}, time.Hour)
		require.NoError(t, used.Wait().Err)
		require.Equal(t, "abcd", b.Taken("a", "b", "c", "d"))
		require.NoError(t, b.Manager.Close())
		require.ErrorIs(t, l.Wait().Err, redislock.ErrClosed)
		require.Equal(t, "bcd", b.Taken("a", "b", "c", "d"))
		require.NoError(t, used.Err())
		require.NoError(t, used.Unlock())
		require.Equal(t, "b", b.Taken("a", "b", "c", "d"))
		require.NoError(t, holder.Unlock())
	})
}

// Calls for several keys take no longer than others: G13.
func TestLockAllReturnsInTimeWhileRedisHangs(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		holder := harness.Acquire(t, b.Another(t).Manager, "b", time.Hour)
		held := m.LockAll(ctx, []string{"c", "d", "e"}, time.Hour)
		require.NoError(t, held.Wait().Err)
		const deadline, more = time.Second, 100 * time.Millisecond
		within, cancel := context.WithTimeout(ctx, deadline)
		defer cancel()
		waiting := m.LockAll(within, []string{"a", "b"}, time.Hour)
		synctest.Wait()
		b.Frozen.Store(true)
		fresh := m.LockAll(within, []string{"x", "y"}, time.Hour)
		harness.RequireTakesAtMost(t, deadline+more, func() {
			require.ErrorIs(t, waiting.Wait().Err, context.DeadlineExceeded)
			require.ErrorIs(t, fresh.Wait().Err, context.DeadlineExceeded)
		})
		harness.RequireTakesAtMost(t, 10*time.Second, func() {
			require.ErrorContains(t, held.Extend(ctx, time.Hour), "no answer from Redis within 10s")
			require.NoError(t, held.Err())
		})
		harness.RequireTakesAtMost(t, deadline, func() {
			within, cancel := context.WithTimeout(ctx, deadline)
			defer cancel()
			require.ErrorIs(t, held.Release(within), context.DeadlineExceeded)
		})
		b.Frozen.Store(false)
		time.Sleep(time.Minute)
		require.Equal(t, "b", b.Taken("a", "b", "c", "d", "e", "x", "y"), "the manager goes on")
		require.NoError(t, holder.Unlock())

		b.Frozen.Store(true)
		last := m.LockAll(ctx, []string{"x", "y"}, time.Hour)
		synctest.Wait()
		harness.RequireTakesAtMost(t, 2*time.Second, func() { _ = m.Close() })
		require.ErrorIs(t, last.Wait().Err, redislock.ErrClosed)
	})
}

func TestLockAllWhenRedisRefusesConnections(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		b.Refused.Store(true)
		harness.RequireTakesAtMost(t, 2*time.Second, func() {
			l := b.Manager.LockAll(ctx, []string{"a", "b"}, time.Hour)
			require.ErrorContains(t, l.Wait().Err, "connection refused")
		})
		b.Refused.Store(false)
	})
}

// Redis stands still for longer than TryLock waits, which is how free keys are asked for. As Lock
// does, the call goes on.
func TestLockAllSurvivesAnOutage(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		b.Frozen.Store(true)
		l := b.Manager.LockAll(ctx, []string{"a", "b"}, time.Hour)
		time.Sleep(10 * time.Second) // twice as long as TryLock waits, and less than four time-outs of the client
		b.Frozen.Store(false)
		require.NoError(t, l.Wait().Err)
		require.NoError(t, l.Unlock())
		require.Empty(t, b.Taken("a", "b"))
		time.Sleep(time.Minute) // releases of the first attempts may hang on silent connections, which Close would report
		require.Zero(t, b.Manager.Stats().Requests)
	})
}
