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

// abortPatience is how long after the end of its life a transaction's own context ends, so that the driver can stop waiting
// for a silent database. Our rollback has begun long before.
const abortPatience = time.Second

// beginOnConn begins a transaction that is rolled back when life ends.
func beginOnConn(life context.Context, conn singleConn, d Dialect, opts *sql.TxOptions) (sqlTx, error) {
	own, giveUp := context.WithCancel(context.WithoutCancel(life))
	ended := make(chan struct{})
	context.AfterFunc(life, func() {
		select {
		case <-ended: // a timer that ran on would keep the values of the caller's context alive
		case <-time.After(abortPatience):
			giveUp()
		}
	})
	tx, err := conn.BeginTx(own, opts)
	if err != nil {
		close(ended)
		return sqlTx{}, err
	}
	rollback := sync.OnceValue(tx.Rollback) // its second caller waits for the first
	context.AfterFunc(life, func() { _ = rollback(); close(ended) })
	return sqlTx{tx, d, func() error {
		err := rollback()
		if errors.Is(err, sql.ErrTxDone) && own.Err() != nil {
			// The begin has succeeded just as the patience ran out, so database/sql is rolling back after all. Only Close waits for that.
			_ = conn.Close()
		}
		return err
	}}, nil
}
