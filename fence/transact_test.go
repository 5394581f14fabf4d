package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/redislocktest"
)

// These tests stage moments that a real database cannot. Those with real ones are in test/compat/fence.

// A recordedTx notes the keys that it checks, and how it ends.
type recordedTx struct {
	life     context.Context
	steps    []string
	onCheck  func(key string) error
	onCommit func()
}

func (tx *recordedTx) Check(_ context.Context, key string, _ int64) error {
	tx.steps = append(tx.steps, key)
	if tx.onCheck != nil {
		return tx.onCheck(key)
	}
	return nil
}

func (tx *recordedTx) Commit() error {
	tx.steps = append(tx.steps, "commit")
	if tx.onCommit != nil {
		tx.onCommit()
	}
	return tx.life.Err()
}

func (tx *recordedTx) Rollback() error {
	tx.steps = append(tx.steps, "rollback")
	return nil
}

func (tx *recordedTx) run(ctx context.Context, fn func() error) error {
	begin := func(life context.Context) (*recordedTx, error) {
		tx.life = life
		return tx, nil
	}
	return fence.TransactWith(ctx, begin, func(context.Context, *recordedTx) error { return fn() })
}

// under returns a context of a new lock on the keys, which does not end with that lock or with ctx.
func under(t *testing.T, ctx context.Context, locks *redislocktest.Manager, keys ...string) (context.Context, *redislock.Lock) {
	t.Helper()
	l, err := locks.TryLockAll(t.Context(), keys, time.Minute)
	require.NoError(t, err)
	ctx, cancel := l.Context(ctx)
	t.Cleanup(cancel)
	return context.WithoutCancel(ctx), l
}

func withLocks(t *testing.T, test func(*testing.T, *redislocktest.Manager)) {
	synctest.Test(t, func(t *testing.T) { test(t, redislocktest.New(t)) })
}

func TestTransactChecksTheKeysOfItsLockInOrder(t *testing.T) {
	withLocks(t, func(t *testing.T, locks *redislocktest.Manager) {
		ctx, _ := under(t, ctx, locks, "e", "a", "c")
		var tx recordedTx
		require.NoError(t, locks.Semaphore("permits", 2).Do(ctx, 1, time.Minute, func(ctx context.Context) error {
			return tx.run(ctx, nothing)
		}))
		require.Equal(t, []string{"a", "c", "e", "commit"}, tx.steps)
	})
}

func TestTransactIsAbortedByTheLossOfAnyOfItsKeys(t *testing.T) {
	for _, key := range []string{"first", "second"} {
		withLocks(t, func(t *testing.T, locks *redislocktest.Manager) {
			ctx, _ := under(t, ctx, locks, "first", "second")
			var tx, next recordedTx
			err := tx.run(ctx, func() error {
				locks.Lose(key)
				<-tx.life.Done()
				return sql.ErrTxDone
			})
			require.ErrorIs(t, err, redislock.ErrLost)
			require.ErrorIs(t, err, sql.ErrTxDone)
			require.ErrorContains(t, err, key)
			require.Equal(t, []string{"first", "second", "rollback"}, tx.steps)

			require.ErrorIs(t, next.run(ctx, nothing), redislock.ErrLost)
			require.Nil(t, next.life, "no transaction begins")
		})
	}
}

// An outer lock may be a middleware's, a reader's, or that of a background job's caller. Its row would make unrelated
// transactions take turns, and its loss would refuse them.
func TestTransactLeavesOuterLocksAlone(t *testing.T) {
	withLocks(t, func(t *testing.T, locks *redislocktest.Manager) {
		ctx, caller := under(t, ctx, locks, "caller")
		ctx, job := under(t, locks.Session(ctx), locks, "job")
		var during, released recordedTx
		require.NoError(t, during.run(ctx, func() error {
			locks.Lose("caller")
			<-caller.Done()
			return nil
		}))
		require.Equal(t, []string{"job", "commit"}, during.steps)

		require.NoError(t, job.Unlock())
		require.ErrorIs(t, released.run(ctx, nothing), redislock.ErrReleased)
	})
}

func TestTransactCancelsNoCommit(t *testing.T) {
	withLocks(t, func(t *testing.T, locks *redislocktest.Manager) {
		ctx, l := under(t, ctx, locks, "a")
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		tx := recordedTx{onCommit: func() {
			locks.Lose("a")
			<-l.Done()
			synctest.Sleep(time.Hour)
		}}
		require.NoError(t, tx.run(ctx, nothing))
		require.Equal(t, []string{"a", "commit"}, tx.steps)
	})
}

func TestTransactNamesWhatEndedItsWaitForAConnection(t *testing.T) {
	withLocks(t, func(t *testing.T, locks *redislocktest.Manager) {
		ctx, _ := under(t, ctx, locks, "a")
		wait := func(life context.Context) (*recordedTx, error) {
			<-life.Done()
			return nil, life.Err()
		}
		fn := func(context.Context, *recordedTx) error { return errors.New("has run") }
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		err := fence.TransactWith(brief, wait, fn)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, context.Canceled)
		require.ErrorIs(t, fence.TransactWith(ctx, wait, fn), redislock.ErrLost)
	})
}

func TestTransactRefusesWhatCannotFence(t *testing.T) {
	withLocks(t, func(t *testing.T, locks *redislocktest.Manager) {
		var tx recordedTx
		held, _ := under(t, ctx, locks, "a")
		waiting, cancel := locks.Another().Lock(t.Context(), "a", time.Minute).Context(ctx)
		defer cancel()
		fn := func(context.Context, *sql.Tx) error { return nil }
		for reason, err := range map[string]error{
			"has no lock": tx.run(ctx, nothing),
			"can fence": locks.Semaphore("permits", 2).Do(ctx, 1, time.Minute, func(ctx context.Context) error {
				return tx.run(ctx, nothing)
			}),
			"not been acquired": tx.run(waiting, nothing),
			"database is nil":   fence.Transact(held, (*sql.DB)(nil), fence.SQLite, nil, fn),
			"the database is":   fence.Transact(held, (*sql.Conn)(nil), fence.SQLite, nil, fn),
			"no dialect 0":      fence.Transact(held, new(sql.DB), 0, nil, fn),
			"function is nil":   fence.Transact(held, new(sql.DB), fence.SQLite, nil, nil),
		} {
			require.ErrorIs(t, err, redislock.ErrInvalidArgument, reason)
			require.ErrorContains(t, err, reason)
		}
		require.Nil(t, tx.life, "no transaction begins")
	})
}
