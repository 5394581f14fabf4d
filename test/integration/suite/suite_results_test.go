package suite

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/test/integration/harness"
)

var sentinels = []error{
	redislock.ErrNotAcquired, redislock.ErrNotHeld, redislock.ErrLost, redislock.ErrBroken, redislock.ErrReleased,
	redislock.ErrNotReleased, redislock.ErrReentrant, redislock.ErrClosed, redislock.ErrQueueFull, redislock.ErrLimit,
	redislock.ErrInvalidArgument, redislock.ErrDeadlock, redislock.ErrNoLeader,
}

// An errgroup cancels its context with one call's error. The other calls say nothing of what has happened to that one.
func suiteErrorsOfOtherCalls(t *testing.T, on *site) {
	free, taken, lost, m := on.key(t, "free"), on.key(t, "taken"), on.key(t, "lost"), on.manager(t)
	holder := harness.Acquire(t, m, taken, time.Hour)
	_, busy := m.TryLock(ctx, taken, time.Hour)
	require.ErrorAs(t, busy, new(*redislock.HeldError))
	nothing := func(context.Context) error { return nil }

	var ended error
	loss := m.Do(ctx, lost, time.Hour, func(inside context.Context) error {
		harness.Eventually(t, "the lock is lost", func() bool {
			on.remove(t, lost)
			return errors.Is(redislock.FromContext(inside).Extend(ctx, time.Hour), redislock.ErrLost)
		})
		require.ErrorIs(t, m.Do(inside, free, time.Hour, nothing), redislock.ErrLost, "it has ended the context")
		ended = context.Cause(inside)
		return ended
	})
	require.ErrorIs(t, loss, redislock.ErrLost)
	require.ErrorIs(t, loss, ended, "the function's result")

	own := errors.New("the program's own")
	for _, other := range []error{
		busy, loss, &redislock.DeadlockError{}, redislock.ErrNotReleased, redislock.ErrNotHeld, redislock.ErrReentrant,
		redislock.ErrQueueFull, redislock.ErrLimit, redislock.ErrInvalidArgument, redislock.ErrNoLeader,
	} {
		group, cancel := context.WithCancelCause(ctx)
		cause := fmt.Errorf("%w: %w", own, other)
		cancel(cause)
		_, tried := m.TryDo(group, free, time.Hour, nothing)
		_, inspected := m.Inspect(group, free)
		_, loaded := redislock.Once(group, m, free, time.Hour,
			func(context.Context) (int, bool, error) { return 0, false, nil }, func(context.Context) (int, error) { return 0, nil })
		var guard fence.Guard
		guarded := guard.Do(ctx, free, 1, func() error { return guard.Do(group, free, 1, nil) })
		for call, err := range map[string]error{
			"Do": m.Do(group, free, time.Hour, nothing), "DoAll": m.DoAll(group, []string{free}, time.Hour, nothing),
			"Lead": m.Lead(group, free, time.Hour, nothing), "TryDo": tried, "Inspect": inspected, "Once": loaded, "Guard.Do": guarded,
			"Extend": holder.Extend(group, time.Hour), "ReleaseValue": m.ReleaseValue(group, taken, holder.Value()),
		} {
			require.ErrorIs(t, err, cause, call)
			require.ErrorIs(t, err, own, call)
			for _, sentinel := range sentinels {
				require.NotErrorIs(t, err, sentinel, call)
			}
			require.NotErrorAs(t, err, new(*redislock.HeldError), call)
			require.NotErrorAs(t, err, new(*redislock.DeadlockError), call)
		}
	}

	// A function's result keeps its sentinels and types.
	result := errors.Join(redislock.ErrNotReleased, busy)
	fails := func(context.Context) error { return result }
	_, loaded := redislock.Once(ctx, m, free, time.Hour,
		func(context.Context) (int, bool, error) { return 0, false, nil }, func(context.Context) (int, error) { return 0, result })
	for _, err := range []error{loaded, m.Do(ctx, free, time.Hour, fails), m.Lead(ctx, free, time.Hour, fails)} {
		require.ErrorIs(t, err, redislock.ErrNotReleased)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.ErrorAs(t, err, new(*redislock.HeldError))
	}
	require.NoError(t, holder.Unlock())
}

// The timeout is over before any request can be answered.
func suiteShortWaitForAFreeKey(t *testing.T, on *site) {
	m, other, hasty := on.manager(t), on.manager(t), redislock.WithWaitTimeout(time.Nanosecond)
	key := on.key(t, "key")
	one := harness.Acquire(t, m, key, time.Minute, hasty)
	all := harness.AcquireAll(t, m, []string{on.key(t, "a"), on.key(t, "b")}, time.Minute, hasty)

	_, err := other.Acquire(ctx, key, time.Minute, hasty)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.ErrorAs(t, err, new(*redislock.HeldError))
	require.ErrorIs(t, harness.Soon(t, other.LockAll(ctx, []string{key}, time.Minute, hasty)).Err, redislock.ErrNotAcquired)
	require.NoError(t, one.Unlock())
	require.NoError(t, all.Unlock())
}

func suiteReleaseValueIsNoLoss(t *testing.T, on *site) {
	var log harness.LogBuffer
	holder, other := on.manager(t, redislock.WithLogger(log.Logger())), on.manager(t)
	for i, opts := range [][]redislock.LockOption{nil, {redislock.WithValue("P.7.worker")}, {redislock.WithValue("S.1.x")}} {
		key := on.key(t, fmt.Sprint("key", i))
		l := harness.Acquire(t, holder, key, time.Hour, opts...)
		on.awaitEverywhere(t, key, l.Value())
		require.NoError(t, other.ReleaseValue(ctx, key, l.Value()))
		harness.Receive(t, l.Done())
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
	}
	require.Zero(t, holder.Stats().TakenAway)
	require.EqualValues(t, 3, holder.Stats().Released)
	require.NotContains(t, log.String(), "lock lost")
}
