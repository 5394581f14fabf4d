package fence_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/redislocktest"
)

// A scriptedDriver is a connector, its connection and that one's transaction. Every token passes its check. Like the
// driver for MySQL, it can reset its session, so database/sql keeps its connection after a rollback.
type scriptedDriver struct {
	driver.Conn
	onRollback func()
}

// highestToken is the result of a check.
type highestToken int64

func (h highestToken) LastInsertId() (int64, error) { return int64(h), nil }
func (highestToken) RowsAffected() (int64, error)   { return 1, nil }

func (d *scriptedDriver) Connect(context.Context) (driver.Conn, error) { return d, nil }
func (*scriptedDriver) Driver() driver.Driver                          { return nil }
func (*scriptedDriver) Close() error                                   { return nil }
func (*scriptedDriver) ResetSession(context.Context) error             { return nil }
func (*scriptedDriver) IsValid() bool                                  { return true }
func (d *scriptedDriver) Begin() (driver.Tx, error)                    { return d, nil }
func (*scriptedDriver) Commit() error                                  { return nil }
func (d *scriptedDriver) Rollback() error                              { d.onRollback(); return nil }

func (*scriptedDriver) ExecContext(_ context.Context, _ string, args []driver.NamedValue) (driver.Result, error) {
	return highestToken(args[1].Value.(int64)), nil
}

func (d *scriptedDriver) conn(t *testing.T) *sql.Conn {
	db := sql.OpenDB(d)
	t.Cleanup(func() { db.Close() })
	conn, err := db.Conn(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

func TestTransactWaitsForTheRollbackOfASingleConnection(t *testing.T) {
	withLocks(t, func(t *testing.T, locks *redislocktest.Manager) {
		rollingBack, rolledBack := make(chan struct{}), false
		conn := (&scriptedDriver{onRollback: func() {
			close(rollingBack)
			for range 100 { // the driver has a mutex, so fake time would stand still
				runtime.Gosched()
			}
			rolledBack = true
		}}).conn(t)
		ctx, _ := under(t, ctx, locks, "a")
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		err := fence.Transact(ctx, struct{ *sql.Conn }{conn}, fence.MySQL, nil, func(context.Context, *sql.Tx) error {
			cancel()
			<-rollingBack
			return nil
		})
		require.ErrorIs(t, err, context.Canceled)
		require.True(t, rolledBack)
		require.NoError(t, conn.PingContext(t.Context()))
	})
}

// A lateBeginner calls a function before it returns its transaction.
type lateBeginner struct {
	*sql.Conn
	meanwhile func()
}

func (b lateBeginner) BeginTx(ctx context.Context, opts *sql.TxOptions) (*sql.Tx, error) {
	defer b.meanwhile()
	return b.Conn.BeginTx(ctx, opts)
}

func TestTransactClosesASingleConnectionWhoseBeginEndsLongAfterItsContext(t *testing.T) {
	withLocks(t, func(t *testing.T, locks *redislocktest.Manager) {
		rollingBack := make(chan struct{})
		conn := (&scriptedDriver{onRollback: func() { close(rollingBack) }}).conn(t)
		ctx, _ := under(t, ctx, locks, "a")
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		db := lateBeginner{conn, func() { cancel(); <-rollingBack }}
		err := fence.Transact(ctx, db, fence.MySQL, nil, func(context.Context, *sql.Tx) error { return nil })
		require.ErrorIs(t, err, context.Canceled)
		require.ErrorIs(t, conn.PingContext(t.Context()), sql.ErrConnDone)
	})
}

// Closing it would give its session to the pool, with settings that its owner could no longer clear.
func TestTransactKeepsASingleConnectionIfItsContextEndsAtTheBegin(t *testing.T) {
	withLocks(t, func(t *testing.T, locks *redislocktest.Manager) {
		conn := (&scriptedDriver{onRollback: func() {}}).conn(t)
		ctx, _ := under(t, ctx, locks, "a")
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		db := lateBeginner{conn, func() { cancel(); synctest.Wait() }}
		err := fence.Transact(ctx, db, fence.MySQL, nil, func(context.Context, *sql.Tx) error { return nil })
		require.ErrorIs(t, err, context.Canceled)
		require.NoError(t, conn.PingContext(t.Context()))
	})
}

func TestTransactKeepsASingleConnectionOtherwise(t *testing.T) {
	withLocks(t, func(t *testing.T, locks *redislocktest.Manager) {
		rollbacks, refused := 0, errors.New("refused")
		conn := (&scriptedDriver{onRollback: func() { rollbacks++ }}).conn(t)
		ctx, _ := under(t, ctx, locks, "a")
		run := func(ctx context.Context, fn func(*sql.Tx) error) error {
			return fence.Transact(ctx, conn, fence.MySQL, nil, func(_ context.Context, tx *sql.Tx) error { return fn(tx) })
		}
		ended, cancel := context.WithCancel(ctx)
		cancel()

		require.ErrorIs(t, run(ended, nil), context.Canceled)
		require.ErrorIs(t, run(ctx, func(*sql.Tx) error { return refused }), refused)
		require.ErrorIs(t, run(ctx, func(tx *sql.Tx) error { return errors.Join(refused, tx.Rollback()) }), refused)
		require.PanicsWithValue(t, "bug", func() { _ = run(ctx, func(*sql.Tx) error { panic("bug") }) })
		require.NoError(t, run(ctx, func(*sql.Tx) error { return nil }))
		require.NoError(t, conn.PingContext(ctx))
		require.Equal(t, 3, rollbacks)
	})
}
