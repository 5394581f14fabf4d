package fence

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"time"
)

// When a transaction's context ends, database/sql rolls back in the background, and nothing tells when that is done. A pool
// keeps the connection back for so long, but a single connection would serve its next caller. In MySQL, that caller's BEGIN
// would commit the transaction, and the late ROLLBACK would hit the new one. So on a single connection the rollback is ours.

// A singleConn is a *sql.Conn, or a type that embeds one.
type singleConn interface {
	BeginTx(context.Context, *sql.TxOptions) (*sql.Tx, error)
	Raw(func(driverConn any) error) error
	Close() error
}

// rollbackPatience is how long a rollback may take before the driver is told to give the connection up.
const rollbackPatience = time.Second

// beginOnConn begins a transaction that is rolled back when life ends.
func beginOnConn(life context.Context, conn singleConn, d Dialect, opts *sql.TxOptions) (sqlTx, error) {
	own, giveUp := context.WithoutCancel(life), func() {}
	if d != SQLite { // which is never silent, and whose connection may be the only copy of the database
		own, giveUp = context.WithCancel(own)
	}
	stop := context.AfterFunc(life, giveUp)
	tx, err := conn.BeginTx(own, opts)
	if !stop() {
		giveUp() // now, and not between the rollback and its check below
	}
	if err != nil {
		return sqlTx{}, err
	}
	rollback := sync.OnceValue(func() error {
		defer time.AfterFunc(rollbackPatience, giveUp).Stop()
		return tx.Rollback()
	})
	context.AfterFunc(life, func() { _ = rollback() })
	return sqlTx{tx, d, func() error {
		err := rollback()
		if errors.Is(err, sql.ErrTxDone) && own.Err() != nil {
			// life has ended just as the transaction began, so database/sql is rolling back after all. Only Close waits for that.
			_ = conn.Close()
		}
		return err
	}}, nil
}
