package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
)

// The rest of this file is the code of docs/fencing.md.

func transfer(ctx context.Context, locks *redislock.LockManager, db *sql.DB, from, to string, cents int) error {
	moved := false
	err := locks.DoAll(ctx, []string{"account:" + from, "account:" + to}, 10*time.Second, func(ctx context.Context) error {
		err := commitFenced(ctx, db, func(tx *sql.Tx) error {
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
		moved = err == nil // only after the commit
		return err
	}, redislock.WithWaitTimeout(time.Second))
	if moved {
		return nil // even if a lock was lost or not released
	}
	return err
}

var errTooLittle = errors.New("insufficient funds")

func commitFenced(ctx context.Context, db *sql.DB, write func(*sql.Tx) error) error {
	life, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	keep := context.AfterFunc(ctx, cancel) // a lost lock rolls back, which frees the rows
	defer keep()
	tx, err := db.BeginTx(life, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	tokens := fence.LockOf(ctx).Tokens()
	for _, key := range slices.Sorted(maps.Keys(tokens)) { // a fixed order cannot deadlock
		if err := fence.Check(ctx, tx, fence.PostgreSQL, key, tokens[key]); err != nil {
			return err
		}
	}
	if err := write(tx); err != nil {
		return err
	}
	if !keep() { // from here on, nothing cancels the commit
		return context.Cause(ctx)
	}
	return tx.Commit()
}
