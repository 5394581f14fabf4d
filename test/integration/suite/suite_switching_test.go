package suite

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

func suiteReleaseValue(t *testing.T, on *site) {
	key, holder, waits, other := on.key(t, "key"), on.manager(t), on.manager(t), on.manager(t)
	mine := redislock.WithValue("mine")
	var held *redislock.HeldError
	err := other.ReleaseValue(ctx, key, "nobody's") // the last node of a quorum may get this after the next acquire
	require.ErrorIs(t, err, redislock.ErrNotHeld)
	require.NotErrorAs(t, err, &held)
	require.ErrorIs(t, other.ReleaseValue(ctx, key, ""), redislock.ErrInvalidArgument)

	l := harness.Acquire(t, holder, key, time.Hour, mine)
	on.awaitEverywhere(t, key, "mine")
	_, err = holder.TryLock(ctx, key, time.Hour, mine)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	ran, err := holder.TryDo(ctx, key, time.Hour, func(context.Context) error { return nil }, mine)
	require.NoError(t, err)
	require.False(t, ran)
	err = other.ReleaseValue(ctx, key, "min")
	require.ErrorIs(t, err, redislock.ErrNotHeld)
	require.ErrorAs(t, err, &held)
	require.NotContains(t, err.Error(), "mine")

	// By the manager that has the lock.
	require.NoError(t, holder.ReleaseValue(ctx, key, "mine"))
	require.ErrorIs(t, l.Err(), redislock.ErrReleased)
	harness.Eventually(t, "all nodes have released it", func() bool { return !on.anyHas(t, key, "mine") })

	// By another.
	l = harness.Acquire(t, holder, key, time.Hour, mine)
	on.awaitEverywhere(t, key, "mine")
	next := waits.Lock(ctx, key, time.Hour)
	on.awaitWaiting(t, key, 1)
	require.NoError(t, other.ReleaseValue(ctx, key, "mine"))
	require.NoError(t, harness.Soon(t, next).Err)
	harness.Receive(t, l.Done())
	require.ErrorIs(t, l.Err(), redislock.ErrLost)
	require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
	require.NoError(t, next.Unlock())
}

// The holder has listened for a while, does not renew, and hears no keyspace events.
func TestReleaseValueNotifiesTheHolder(t *testing.T) {
	for _, opts := range [][]redislock.LockOption{nil, {redislock.WithValue("mine")}} {
		harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
			harness.ListenForNotices(t, b.Manager)
			l := harness.Acquire(t, b.Manager, "key", time.Hour, opts...)
			time.Sleep(time.Minute)
			released := time.Now()
			require.NoError(t, b.Another(t).Manager.ReleaseValue(ctx, "key", l.Value()))
			harness.Receive(t, l.Done())
			require.Zero(t, time.Since(released))
		})
	}
}

func suiteTryLockAll(t *testing.T, on *site) {
	keys, m, other := []string{on.key(t, "a"), on.key(t, "b"), on.key(t, "c")}, on.manager(t), on.manager(t)
	_, err := m.TryLockAll(ctx, keys, time.Minute, redislock.WithWaitTimeout(time.Second))
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)

	taken := harness.Acquire(t, other, keys[1], time.Hour)
	l, err := m.TryLockAll(ctx, keys, time.Hour)
	require.Nil(t, l)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	var failure *redislock.Error
	require.True(t, errors.As(err, &failure))
	require.Equal(t, on.prefix+keys[1], failure.Key)
	require.Zero(t, m.Stats().Queued)
	require.NoError(t, taken.Unlock())
	on.requireNothingLeft(t)

	l, err = m.TryLockAll(ctx, keys, time.Hour)
	require.NoError(t, err)
	require.Len(t, l.Tokens(), 3)
	for _, key := range keys {
		require.NotEmpty(t, on.owner(t, key))
	}
	require.NoError(t, l.Unlock())
}
