package sharing

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
	"github.com/redislock/redislock/test/integration/harness"
)

// This file has the examples of docs/sessions.md, and tests its table.

// transfer nests two locks, for the deadlock that the page describes.
func transfer(ctx context.Context, m *redislock.LockManager, from, to string, move func() error) error {
	wait := redislock.WithWaitTimeout(4 * time.Second) // two such waits leave a request of 30 s time for its work
	return m.Do(ctx, from, time.Minute, func(ctx context.Context) error {
		return m.Do(ctx, to, time.Minute, func(context.Context) error { // the inner ctx, from Do
			return move()
		}, wait)
	}, wait)
}

func credit(ctx context.Context, m *redislock.LockManager, account string, add func() error) error {
	return m.Do(ctx, account, 30*time.Second, func(context.Context) error {
		return add()
	}, redislock.WithReentry())
}

func importRows(ctx context.Context, m *redislock.LockManager, accounts []string, add func() error) error {
	return m.Do(ctx, "import", 30*time.Second, func(ctx context.Context) error {
		var rows sync.WaitGroup
		errs := make([]error, len(accounts))
		for i, account := range accounts {
			rows.Go(func() { errs[i] = credit(ctx, m, account, add) })
		}
		rows.Wait()
		return errors.Join(errs...)
	}, redislock.WithAutoRenew(time.Hour))
}

func aSecond() error { time.Sleep(time.Second); return nil }

func TestExamplesOfSessions(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, other := b.Manager, harness.NewManager(t, b.Client)
		defer other.Close()
		require.ErrorIs(t, transfer(ctx, m, "anna", "anna", aSecond), redislock.ErrReentrant)

		// Both wait for their first key, so that they get it at the same moment. Their managers share one process.
		both := harness.AcquireAll(t, b.Another(t).Manager, []string{"anna", "ben"}, time.Minute)
		b.Delay.Store(int64(10 * time.Millisecond))
		time.AfterFunc(time.Second, func() { _ = both.Unlock() })
		require.ErrorIs(t, sideBySide(
			func(ctx context.Context) error { return transfer(ctx, m, "anna", "ben", aSecond) },
			func(ctx context.Context) error { return transfer(ctx, other, "ben", "anna", aSecond) },
		)(ctx), redislock.ErrDeadlock)
		b.Delay.Store(0)
		time.Sleep(time.Second)

		require.NoError(t, m.Do(ctx, "anna", time.Minute, func(ctx context.Context) error { return credit(ctx, m, "anna", aSecond) }))

		began := time.Now()
		require.NoError(t, importRows(ctx, m, []string{"anna", "ben", "anna"}, aSecond))
		require.Equal(t, 2*time.Second, time.Since(began).Truncate(time.Second))
	})
}

func TestFinishedImportIsNoFailureIfRedisGoesDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		err := importRows(t.Context(), locks.LockManager, []string{"anna"}, func() error { locks.Down(); return nil })
		require.NoError(t, err)
	})
}

// Two goroutines each want one key for ten seconds.
func TestTableOfWhatGoroutinesMayDo(t *testing.T) {
	harness.SkipIfShort(t)
	var m *redislock.LockManager
	work := func(context.Context) error { time.Sleep(10 * time.Second); return nil }
	do := func(key string, j job, opts ...redislock.LockOption) job {
		return func(ctx context.Context) error { return m.Do(ctx, key, time.Hour, j, opts...) }
	}
	acquire := func(opts ...redislock.LockOption) job {
		return func(ctx context.Context) error {
			l, err := m.Acquire(ctx, "key", time.Hour, opts...)
			if err != nil {
				return err
			}
			return errors.Join(work(ctx), l.Unlock())
		}
	}
	once := func(ctx context.Context) error {
		_, err := redislock.Once(ctx, m, "key", time.Hour, func(context.Context) (int, bool, error) { return 0, false, nil },
			func(ctx context.Context) (int, error) { return 0, work(ctx) })
		return err
	}
	session := func(j job) job { return func(ctx context.Context) error { return j(m.Session(ctx)) } }
	twice := func(j job) job { return sideBySide(j, j) }
	reentry := redislock.WithReentry()
	for name, c := range map[string]struct {
		work  job
		turns time.Duration // 1 if they work side by side
		err   error
	}{
		"Do within Do":                  {work: do("job", twice(do("key", work, reentry))), turns: 2},
		"Once within Do":                {work: do("job", twice(once)), turns: 2},
		"reentry of the lock around":    {work: do("key", twice(do("key", work, reentry))), turns: 1},
		"Acquire within Do":             {work: do("job", twice(acquire())), err: redislock.ErrDeadlock},
		"likewise within a Session":     {work: session(do("job", twice(acquire(reentry)))), turns: 1},
		"Once within a Session":         {work: session(twice(once)), turns: 2},
		"Do within a Session":           {work: session(twice(do("key", work))), err: redislock.ErrReentrant},
		"reentry within a Session":      {work: session(twice(do("key", work, reentry))), turns: 1},
		"Acquire in a Session for each": {work: do("job", twice(session(acquire(reentry)))), turns: 2},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				m = b.Manager
				began := time.Now()
				require.ErrorIs(t, c.work(ctx), c.err)
				if c.err == nil {
					require.Equal(t, c.turns, time.Since(began)/(10*time.Second))
				}
			})
		})
	}
}
