package fence_test

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	pgxfence "github.com/redislock/redislock/adapters/pgx"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// An executor runs a statement in a fenced transaction.
type executor func(ctx context.Context, statement string) error

// A line is a pool or a single connection, on which fenced transactions run.
type line struct {
	transact func(ctx context.Context, fn func(context.Context, executor) error) error
	replace  func() // takes a new connection; nil for a pool
}

func sqlLine(t *testing.T, db *sql.DB, dialect fence.Dialect, single bool) (l line) {
	var on interface {
		BeginTx(context.Context, *sql.TxOptions) (*sql.Tx, error)
	} = db
	if single {
		l.replace = func() {
			if old, ok := on.(*sql.Conn); ok {
				old.Close()
			}
			conn, err := db.Conn(ctx)
			require.NoError(t, err)
			t.Cleanup(func() { conn.Close() })
			on = conn
		}
		l.replace()
	}
	l.transact = func(ctx context.Context, fn func(context.Context, executor) error) error {
		return fence.Transact(ctx, on, dialect, nil, func(ctx context.Context, tx *sql.Tx) error {
			return fn(ctx, func(ctx context.Context, statement string) error {
				_, err := tx.ExecContext(ctx, statement)
				return err
			})
		})
	}
	return l
}

func pgxLine(t *testing.T, config *pgxpool.Config, single bool) (l line) {
	pool, err := pgxpool.NewWithConfig(ctx, config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	var on interface {
		BeginTx(context.Context, pgx.TxOptions) (pgx.Tx, error)
	} = pool
	if single {
		l.replace = func() {
			conn, err := pgx.ConnectConfig(ctx, config.ConnConfig)
			require.NoError(t, err)
			t.Cleanup(func() { conn.Close(ctx) })
			on = conn
		}
		l.replace()
	}
	l.transact = func(ctx context.Context, fn func(context.Context, executor) error) error {
		return pgxfence.Transact(ctx, on, pgx.TxOptions{}, func(ctx context.Context, tx pgx.Tx) error {
			return fn(ctx, func(ctx context.Context, statement string) error { _, err := tx.Exec(ctx, statement); return err })
		})
	}
	return l
}

// routesToPostgres returns the server, and how to connect to it directly and through PgBouncer.
func routesToPostgres(t *testing.T) (*database, map[string]*pgxpool.Config) {
	log := newPgxLog(t)
	folder := log.pool.Config().ConnConfig.Host
	require.NoError(t, os.Chmod(folder, 0o711)) // PgBouncer may run as another user
	pooled, err := pgxpool.ParseConfig(adaptertest.PgBouncer(t, "postgres:///postgres?user=postgres&sslmode=disable&host="+folder))
	require.NoError(t, err)
	pooled.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
	return log.database, map[string]*pgxpool.Config{"direct": log.pool.Config(), "PgBouncer": pooled}
}

// The fates of a transfer, each of which comes after its debit.
const (
	undisturbed = iota
	refused     // the function returns an error
	cancelled   // the context ends, and a statement delays the rollback until the function returns
	broken      // the lock is broken
	timedOut    // the context ends at any moment: also before the debit, in the commit, or too late
	fates
)

// A journal makes transfers, each straight after the last, and notes those for which Transact has returned nil.
type journal struct {
	line
	t         *testing.T
	locks     *redislock.LockManager
	lock      *redislock.Lock // kept until it is broken, so that nothing comes between two transfers
	name      string
	committed map[int]int   // the number of entries of each transfer
	took      time.Duration // by the last undisturbed transfer
}

func (j *journal) transfer(id, fate int) (debited bool, err error) {
	if j.lock == nil || j.lock.Err() != nil {
		j.lock, err = j.locks.Acquire(patient(j.t), j.name, time.Hour)
		require.NoError(j.t, err)
	}
	held, cancel := j.lock.Context(ctx)
	defer cancel()
	if fate == timedOut {
		defer time.AfterFunc(rand.N(j.took+1), cancel).Stop()
	}
	began := time.Now()
	err = j.transact(held, func(own context.Context, exec executor) error {
		entry := func() error {
			return exec([]context.Context{own, ctx}[rand.N(2)], fmt.Sprintf("INSERT INTO journal VALUES ('%s', %d)", j.name, id))
		}
		if err := entry(); err != nil {
			return err
		}
		switch debited = true; fate {
		case refused:
			return errTooLittle
		case cancelled:
			cancel()
			return exec(ctx, "SELECT 1")
		case broken:
			breakLocks(j.t, j.locks, j.name)
			<-own.Done()
		}
		return entry()
	})
	if err == nil {
		j.committed[id] = 2
	}
	if err == nil && fate == undisturbed {
		j.took = time.Since(began)
	}
	return debited, err
}

func keepJournal(t *testing.T, server *redistest.Server, db *sql.DB, l line) {
	j := journal{line: l, t: t, locks: adaptertest.Manager(t, server.Client(nil)), name: fmt.Sprint("journal ", logs.Add(1)), committed: map[int]int{}}
	aborted := false // the connection has seen a context end
	for id := range 12 * fates {
		fate := id % fates
		if id >= fates {
			fate = rand.N(fates)
		}
		debited, err := j.transfer(id, fate)
		if !debited && aborted && fate != timedOut && j.replace != nil {
			j.replace()
			aborted = false
			_, err = j.transfer(id, fate)
		}
		aborted = aborted || fate >= cancelled
		switch fate {
		case undisturbed:
			require.NoError(t, err, "transfer %d", id)
		case refused:
			require.ErrorIs(t, err, errTooLittle, "transfer %d", id)
		case cancelled:
			require.ErrorIs(t, err, context.Canceled, "transfer %d", id)
		case broken:
			require.ErrorIs(t, err, redislock.ErrBroken, "transfer %d", id)
		}
	}

	rows, err := db.Query(fmt.Sprintf("SELECT transfer FROM journal WHERE name = '%s'", j.name))
	require.NoError(t, err)
	defer rows.Close()
	stored := map[int]int{}
	for rows.Next() {
		var id int
		require.NoError(t, rows.Scan(&id))
		stored[id]++
	}
	require.NoError(t, rows.Err())
	require.Equal(t, j.committed, stored)
}

// No connection breaks in a commit here, so there is no exception. And no transfer suffers from the end of an earlier one.
func TestTransferIsStoredIfAndOnlyIfTransactReturnsNil(t *testing.T) {
	server := redistest.Start(t)
	run := func(name string, d *database, open func(t *testing.T, single bool) line) {
		d.prepare(t)
		_, err := d.Exec("CREATE TABLE IF NOT EXISTS journal (name varchar(250), transfer int)")
		require.NoError(t, err)
		for kind, single := range map[string]bool{"pool": false, "connection": true} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				keepJournal(t, server, d.DB, open(t, single))
			})
		}
	}
	postgres, routes := routesToPostgres(t)
	for route, config := range routes {
		run("pgx/"+route, postgres, func(t *testing.T, single bool) line { return pgxLine(t, config.Copy(), single) })
		run("postgresql/"+route, postgres, func(t *testing.T, single bool) line {
			db := stdlib.OpenDB(*config.ConnConfig)
			t.Cleanup(func() { db.Close() })
			return sqlLine(t, db, fence.PostgreSQL, single)
		})
	}
	mariaDB, err := startMariaDB()
	require.NoError(t, err)
	for name, d := range map[string]*database{
		"mariadb": {DB: mariaDB, dialect: fence.MySQL},
		"sqlite":  {DB: startSQLite(t, patience), dialect: fence.SQLite},
	} {
		run(name, d, func(t *testing.T, single bool) line { return sqlLine(t, d.DB, d.dialect, single) })
	}
}

// SQLite lets a connection run transactions while its rows are being read. Closing the connection waits for those rows.
func TestTransactDoesNotWaitForItsCallersRows(t *testing.T) {
	d := &database{DB: startSQLite(t, patience), dialect: fence.SQLite}
	d.prepare(t)
	conn, err := d.Conn(ctx)
	require.NoError(t, err)
	defer conn.Close()
	reading := patient(t)
	rows, err := conn.QueryContext(reading, "SELECT 1 UNION SELECT 2")
	require.NoError(t, err)
	defer rows.Close()
	require.True(t, rows.Next())

	err = adaptertest.Manager(t, redistest.Start(t).Client(nil)).Do(ctx, "key", time.Hour, func(held context.Context) error {
		held, cancel := context.WithCancel(held)
		defer cancel()
		return fence.Transact(held, conn, d.dialect, nil, func(_ context.Context, tx *sql.Tx) error {
			for cancel(); ; {
				if _, err := tx.Exec("SELECT 1"); err != nil { // the rollback has begun
					return err
				}
			}
		})
	})
	require.ErrorIs(t, err, context.Canceled)
	require.NoError(t, reading.Err())
	require.NoError(t, conn.PingContext(ctx))
}
