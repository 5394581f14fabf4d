package redislock_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

type work = func(context.Context) error

// forEachDo runs test in a bubble for Do and each of its relatives.
func forEachDo(t *testing.T, test func(t *testing.T, m *redislocktest.Manager, do func(context.Context, work) error)) {
	for name, do := range map[string]func(*redislock.LockManager, context.Context, work) error{
		"Do": func(m *redislock.LockManager, ctx context.Context, fn work) error {
			return m.Do(ctx, "key", time.Minute, fn)
		},
		"RDo": func(m *redislock.LockManager, ctx context.Context, fn work) error {
			return m.RDo(ctx, "key", time.Minute, fn)
		},
		"TryDo": func(m *redislock.LockManager, ctx context.Context, fn work) error {
			_, err := m.TryDo(ctx, "key", time.Minute, fn)
			return err
		},
		"DoAll": func(m *redislock.LockManager, ctx context.Context, fn work) error {
			return m.DoAll(ctx, []string{"key", "other"}, time.Minute, fn)
		},
		"Semaphore": func(m *redislock.LockManager, ctx context.Context, fn work) error {
			return m.Semaphore("key", 2).Do(ctx, 1, time.Minute, fn)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := redislocktest.New(t)
				test(t, m, func(ctx context.Context, fn work) error { return do(m.LockManager, ctx, fn) })
			})
		})
	}
}

func TestDoReturnsItsFunctionsResultIfOnlyTheReleaseFails(t *testing.T) {
	forEachDo(t, func(t *testing.T, m *redislocktest.Manager, do func(context.Context, work) error) {
		recovers := func() { m.Up(); time.Sleep(2 * time.Minute) }
		require.NoError(t, do(ctx, func(context.Context) error { m.Down(); return nil }))
		recovers()

		failed := errors.New("failed")
		require.Same(t, failed, do(ctx, func(context.Context) error { m.Down(); return failed }))
		recovers()

		err := do(ctx, func(held context.Context) error {
			return m.Do(held, "inner", time.Hour, func(context.Context) error { m.Down(); <-held.Done(); return nil })
		})
		require.ErrorIs(t, err, redislock.ErrLost)
		require.NotErrorIs(t, err, redislock.ErrNotReleased, "the lock was lost")
	})
}

func TestErrNotReleasedMarksTheErrorOfAnUnlock(t *testing.T) {
	forEachDo(t, func(t *testing.T, m *redislocktest.Manager, do func(context.Context, work) error) {
		var inner error
		err := do(ctx, func(held context.Context) error {
			l, err := m.Acquire(held, "another", time.Minute)
			require.NoError(t, err)
			m.Down()
			inner = l.Unlock()
			m.Up()
			return inner
		})
		require.ErrorIs(t, inner, redislock.ErrNotReleased)
		require.ErrorIs(t, err, inner)
		require.ErrorIs(t, err, redislock.ErrNotReleased)
		require.NotErrorIs(t, err, redislock.ErrUnavailable, "the function has begun")
	})
}

func TestDoWaitsOneSecondForTheReleaseOnceItsContextHasEnded(t *testing.T) {
	forEachDo(t, func(t *testing.T, m *redislocktest.Manager, do func(context.Context, work) error) {
		for works, takes := range map[time.Duration]time.Duration{0: 3 * time.Second, 5 * time.Second: 6 * time.Second} {
			request, cancel := context.WithTimeout(ctx, 2*time.Second)
			began := time.Now()
			err := do(request, func(context.Context) error { time.Sleep(works); m.Slow(time.Hour); return nil })
			cancel()
			require.NoError(t, err)
			require.Equal(t, takes, time.Since(began))

			m.Slow(0)
			time.Sleep(time.Second)
			require.NoError(t, m.Hold("key", time.Minute).Unlock(), "the release went on")
		}

		request, cancel := context.WithCancel(ctx)
		require.NoError(t, do(request, func(context.Context) error { cancel(); m.Slow(100 * time.Millisecond); return nil }))
	})
}

func TestErrorSuggestsReentryOnlyWhereItHelps(t *testing.T) {
	m := newManager(t)
	never := func(context.Context) error { return errors.New("ran") }
	exclusive := func(ctx context.Context, fn work) error { return m.Do(ctx, "key", time.Minute, fn) }
	read := func(ctx context.Context, fn work) error { return m.RDo(ctx, "key", time.Minute, fn) }
	permit := func(ctx context.Context, fn work) error { return m.Semaphore("key", 2).Do(ctx, 1, time.Minute, fn) }
	all := func(ctx context.Context, fn work) error { return m.DoAll(ctx, []string{"key"}, time.Minute, fn) }
	const other = "holds the key: for work in the background, wait with a context of another Session"
	const advised = other + "; for a nested call, see WithReentry"
	for i, c := range []struct {
		outer, inner func(context.Context, work) error
		want         string
	}{
		{exclusive, exclusive, advised}, {exclusive, read, advised}, {read, read, advised},
		{read, exclusive, other}, {permit, permit, other}, {exclusive, permit, other}, {exclusive, all, other},
	} {
		err := c.outer(ctx, func(ctx context.Context) error { return c.inner(ctx, never) })
		require.ErrorIs(t, err, redislock.ErrReentrant, i)
		require.Regexp(t, c.want+"$", err.Error(), i)
	}
}

func TestPrefix(t *testing.T) {
	require.Equal(t, "shop:", newManager(t, redislock.WithPrefix("shop:")).Prefix())
	require.Empty(t, newManager(t).Prefix())
}
