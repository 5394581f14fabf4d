package redislock_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

func TestDoRunsItsFunctionWithTheLock(t *testing.T) {
	m := newManager(t)
	failed := errors.New("failed")
	err := m.Do(ctx, "key", time.Minute, func(ctx context.Context) error {
		l := redislock.FromContext(ctx)
		require.NotZero(t, l.Token())
		ran, err := m.TryDo(context.Background(), "key", time.Minute, func(context.Context) error { return nil })
		require.NoError(t, err)
		require.False(t, ran)
		return failed
	})
	require.Equal(t, failed, err)
	ran, err := m.TryDo(ctx, "key", time.Minute, func(context.Context) error { return nil })
	require.NoError(t, err)
	require.True(t, ran)
}

// Each error names the call that returned it.
func TestErrorsNameTheirCalls(t *testing.T) {
	m := newManager(t)
	do := func(context.Context) error { return nil }
	for call, err := range map[string]error{
		"lock":     m.Lock(ctx, "", time.Minute).Wait().Err,
		"rlock":    m.RLock(ctx, "", time.Minute).Wait().Err,
		"lockall":  m.LockAll(ctx, nil, time.Minute).Wait().Err,
		"do":       m.Do(ctx, "", time.Minute, do),
		"rdo":      m.RDo(ctx, "", time.Minute, do),
		"doall":    m.DoAll(ctx, nil, time.Minute, do),
		"lead":     m.Lead(ctx, "", time.Minute, do),
		"break":    m.Break(ctx, "", "id"),
		"setlimit": m.Semaphore("", 1).SetLimit(ctx, 1),
	} {
		var failure *redislock.Error
		require.True(t, errors.As(err, &failure), "%s: %v", call, err)
		require.Equal(t, call, failure.Op)
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	}
}

// Observers, Stats and Inspect agree with what callers know about a lock.
func TestObserverStatsAndInspectAgreeWithLockState(t *testing.T) {
	events := make(chan redislock.Event, 10)
	m := newManager(t,
		redislock.WithObserver(redislock.ObserverFunc(func(e redislock.Event) { events <- e })),
		redislock.WithClass(func(string) string { return "orders" }),
	)
	l, err := m.Acquire(ctx, "key", time.Minute)
	require.NoError(t, err)
	e := <-events
	require.Equal(t, redislock.EventAcquired, e.Kind)
	require.Equal(t, "key", e.Key)
	require.Equal(t, "orders", e.Class)
	require.Equal(t, time.Minute, e.TTL)

	stats := m.Stats()
	require.Equal(t, 1, stats.Held)
	require.Equal(t, stats.Counts, stats.Classes["orders"])

	info, err := m.Inspect(ctx, "key")
	require.NoError(t, err)
	require.False(t, info.Free)
	require.Len(t, info.Holders, 1)
	require.Equal(t, e.ID, info.Holders[0].ID)
	require.Equal(t, redislock.Exclusive, info.Mode)
	for each, err := range m.Locks(ctx, "*") {
		require.NoError(t, err)
		require.Equal(t, info.Holders[0].ID, each.Holders[0].ID)
	}
	require.NoError(t, l.Unlock())
}

func TestManagerStringShowsOnlyTheOwner(t *testing.T) {
	m := newManager(t, redislock.WithOwner("billing"))
	require.Equal(t, `redislock.LockManager("billing")`, fmt.Sprint(m))
	require.Equal(t, "redislock.LockManager(none)", fmt.Sprint(new(redislock.LockManager)))
	require.Zero(t, new(redislock.LockManager).Stats())
}
