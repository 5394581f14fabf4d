package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
)

// The rest of this file is the code of docs/fencing.md.

func transfer(ctx context.Context, locks *redislock.LockManager, db *sql.DB, from, to string, cents int) error {
	return locks.DoAll(ctx, []string{"account:" + from, "account:" + to}, 10*time.Second, func(ctx context.Context) error {
		return fence.Transact(ctx, db, fence.PostgreSQL, nil, func(ctx context.Context, tx *sql.Tx) error {
			var balance int // read through tx: db is not fenced, and may have no connection left
			err := tx.QueryRowContext(ctx, "SELECT coalesce(sum(cents), 0) FROM entries WHERE account = $1", from).Scan(&balance)
			if err != nil {
				return err
			}
			if balance < cents {
				return errTooLittle
			}
			_, err = tx.ExecContext(ctx, "INSERT INTO entries (account, cents) VALUES ($1, $2), ($3, $4)", from, -cents, to, cents)
			return err
		})
	}, redislock.WithWaitTimeout(time.Second), redislock.WithTrustedResult())
}

var errTooLittle = errors.New("insufficient funds")
