package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	pgxfence "github.com/redislock/redislock/adapters/pgx"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// A body is the function of a fenced transaction. exec runs a statement in that transaction, and ignores the context.
type body func(ctx context.Context, exec func(statement string) error) error

// A ledger is a log that holders write with Transact. Its name is the lock's key.
type ledger struct {
	*databaseLog
	t        *testing.T
	locks    *redislock.LockManager
	transact func(ctx context.Context, fn body) error
}

// inEachLedger runs a test with fence.Transact in each database, and with pgxfence.Transact.
func inEachLedger(t *testing.T, test func(t *testing.T, l ledger)) {
	server := redistest.Start(t)
	inEachDatabase(t, patience, func(t *testing.T, d *database) {
		test(t, ledger{d.log(t, t.Name()), t, adaptertest.Manager(t, server.Client(nil)), func(ctx context.Context, fn body) error {
			return fence.Transact(ctx, d.DB, d.dialect, &sql.TxOptions{Isolation: d.level}, func(ctx context.Context, tx *sql.Tx) error {
				return fn(ctx, func(statement string) error { _, err := tx.Exec(statement); return err })
			})
		}})
	})
	t.Run("pgx", func(t *testing.T) {
		t.Parallel()
		test(t, newPgxLog(t).ledger(t, server))
	})
}

func (l pgxLog) ledger(t *testing.T, server *redistest.Server) ledger {
	return ledger{l.databaseLog, t, adaptertest.Manager(t, server.Client(nil)), func(ctx context.Context, fn body) error {
		return pgxfence.Transact(ctx, l.pool, pgx.TxOptions{}, func(ctx context.Context, tx pgx.Tx) error {
			return fn(ctx, func(statement string) error { _, err := tx.Exec(context.Background(), statement); return err })
		})
	}}
}

// hold runs a transaction under the lock, and returns the error of Transact without what Do would add.
func (l ledger) hold(fn body) (err error) {
	ran := false
	failure := l.locks.Do(patient(l.t), l.name, time.Hour, func(ctx context.Context) error {
		ran, err = true, l.transact(ctx, fn)
		return nil
	})
	if !ran {
		return failure
	}
	return err
}

// enter returns a body that adds an entry to the log, and then returns the result of then, if there is one.
func (l ledger) enter(entry int, then ...func() error) body {
	return func(_ context.Context, exec func(string) error) error {
		if err := exec(fmt.Sprintf("UPDATE logs SET tokens = concat(tokens, ' %d') WHERE name = '%s'", entry, l.name)); err != nil || then == nil {
			return err
		}
		return then[0]()
	}
}

func (l ledger) requireEntries(want ...int64) {
	l.t.Helper()
	entries, err := l.read()
	require.NoError(l.t, err)
	require.Equal(l.t, want, entries)
}

func TestTransactRollsBackAfterAnErrorOrAPanic(t *testing.T) {
	inEachLedger(t, func(t *testing.T, l ledger) {
		require.NoError(t, l.hold(l.enter(1)))
		require.Same(t, errTooLittle, l.hold(l.enter(2, func() error { return errTooLittle })))
		require.PanicsWithValue(t, "bug", func() { _ = l.hold(l.enter(3, func() error { panic("bug") })) })
		require.ErrorIs(t, l.transact(ctx, l.enter(4)), redislock.ErrInvalidArgument)
		require.NoError(t, l.hold(l.enter(5)))
		l.requireEntries(1, 5)
	})
}

// The paused holder's lock is in a Redis of its own, so that this holder never hears of its successor.
func TestTransactRefusesAHolderThatWasPausedBeforeIt(t *testing.T) {
	elsewhere := adaptertest.Manager(t, redistest.Start(t).Client(nil))
	inEachLedger(t, func(t *testing.T, l ledger) {
		err := elsewhere.Do(ctx, l.name, time.Hour, func(ctx context.Context) error {
			require.NoError(t, l.transact(ctx, l.enter(1)))
			require.NoError(t, l.hold(l.enter(2)))
			return l.transact(ctx, func(context.Context, func(string) error) error { return errors.New("has run") })
		})
		require.ErrorIs(t, err, fence.ErrStale)
		l.requireEntries(1, 2)
	})
}

// The successor commits while the holder still hangs in its function.
func TestTransactRollsBackAFunctionThatHangs(t *testing.T) {
	inEachLedger(t, func(t *testing.T, l ledger) {
		err := l.hold(l.enter(1, func() error {
			breakLocks(t, l.locks, l.name)
			require.NoError(t, l.hold(l.enter(2)))
			return nil
		}))
		require.ErrorIs(t, err, redislock.ErrBroken)
		require.ErrorContains(t, err, "not committed")
		l.requireEntries(2)
	})
}

// The holder is paused in its transaction until its lease is over. It has a context that does not end with the lock.
func TestTransactRollsBackWhenTheLeaseEnds(t *testing.T) {
	inEachLedger(t, func(t *testing.T, l ledger) {
		var err error
		for ttl, paused := 300*time.Millisecond, false; !paused; ttl *= 2 { // on a busy machine, a lease may end before the pause
			require.Less(t, ttl, patience, err)
			_ = l.locks.Do(ctx, l.name, ttl, func(ctx context.Context) error {
				err = l.transact(context.WithoutCancel(ctx), l.enter(1, func() error {
					paused = true
					return l.hold(l.enter(2))
				}))
				return err
			})
		}
		require.ErrorIs(t, err, redislock.ErrLost)
		l.requireEntries(2)
	})
}

// The race detector watches the connection, which the function uses at the moment of the break.
func TestTransactNamesTheBreakThatEndsABusyFunction(t *testing.T) {
	inEachLedger(t, func(t *testing.T, l ledger) {
		busy, result := make(chan struct{}), make(chan error, 1)
		go func() {
			result <- l.hold(func(ctx context.Context, exec func(string) error) error {
				close(busy)
				for {
					if err := l.enter(1)(ctx, exec); err != nil {
						return err
					}
					if err := exec(fmt.Sprintf("UPDATE logs SET tokens = '1' WHERE name = '%s'", l.name)); err != nil {
						return err
					}
				}
			})
		}()
		select {
		case <-busy:
		case err := <-result:
			t.Fatal(err)
		}
		breakLocks(t, l.locks, l.name)
		require.ErrorIs(t, <-result, redislock.ErrBroken)
		require.NoError(t, l.hold(l.enter(2)))
		l.requireEntries(2)
	})
}

func TestPgxTransactEndsAStatementThatIgnoresItsContext(t *testing.T) {
	l := newPgxLog(t).ledger(t, redistest.Start(t))
	result := make(chan error, 1)
	go func() {
		result <- l.hold(func(_ context.Context, exec func(string) error) error { return exec("SELECT pg_sleep(3600)") })
	}()
	require.Eventually(t, func() bool {
		return l.QueryRow("SELECT true FROM pg_stat_activity WHERE wait_event = 'PgSleep'").Scan(new(bool)) == nil
	}, patience, 10*time.Millisecond)
	breakLocks(t, l.locks, l.name)
	require.NoError(t, l.hold(l.enter(2)))
	require.ErrorIs(t, <-result, redislock.ErrBroken)
}

func TestTransactUsesTheChosenIsolationLevel(t *testing.T) {
	const show = "SHOW transaction_isolation"
	log, locks := newPgxLog(t), adaptertest.Manager(t, redistest.Start(t).Client(nil))
	var viaSQL, viaPgx string
	require.NoError(t, locks.Do(ctx, log.name, time.Hour, func(ctx context.Context) error {
		return errors.Join(
			fence.Transact(ctx, log.DB, fence.PostgreSQL, &sql.TxOptions{Isolation: sql.LevelSerializable},
				func(ctx context.Context, tx *sql.Tx) error { return tx.QueryRowContext(ctx, show).Scan(&viaSQL) }),
			pgxfence.Transact(ctx, log.pool, pgx.TxOptions{IsoLevel: pgx.RepeatableRead},
				func(ctx context.Context, tx pgx.Tx) error { return tx.QueryRow(ctx, show).Scan(&viaPgx) }))
	}))
	require.Equal(t, "serializable", viaSQL)
	require.Equal(t, "repeatable read", viaPgx)
}

// Neither the end of the lock nor a function that tries to end its transaction costs the pool its connection.
func TestPgxTransactKeepsItsConnection(t *testing.T) {
	log, locks := newPgxLog(t), adaptertest.Manager(t, redistest.Start(t).Client(nil))
	config := log.pool.Config()
	config.MaxConns = 1
	pool, err := pgxpool.NewWithConfig(ctx, config)
	require.NoError(t, err)
	defer pool.Close()
	for _, result := range []error{nil, errTooLittle, nil} {
		require.Equal(t, result, locks.Do(ctx, log.name, time.Hour, func(ctx context.Context) error {
			return pgxfence.Transact(ctx, pool, pgx.TxOptions{}, func(ctx context.Context, tx pgx.Tx) error {
				require.ErrorIs(t, tx.Commit(ctx), redislock.ErrInvalidArgument)
				require.ErrorIs(t, tx.Rollback(ctx), redislock.ErrInvalidArgument)
				require.NoError(t, pgx.BeginFunc(ctx, tx, func(pgx.Tx) error { return nil }), "a savepoint")
				return result
			})
		}))
	}
	require.Equal(t, int64(1), pool.Stat().NewConnsCount())
}
