package main

import (
	"context"
	"database/sql"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
)

// saveSQL writes to a database, unless a later holder has written. It needs the table
// of fence.Schema(fence.SQLite).
func saveSQL(ctx context.Context, db *sql.DB, lock *redislock.Lock, order, state string) error {
	ctx, cancel := lock.Context(ctx) // a lost lock rolls back
	defer cancel()
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // does nothing after Commit
	if err := fence.Check(ctx, tx, fence.SQLite, lock.Key(), lock.Token()); err != nil {
		return err // fence.ErrStale: nothing is written, and the caller must give up the lock
	}
	if _, err := tx.ExecContext(ctx, "UPDATE orders SET state = ? WHERE id = ?", state, order); err != nil {
		return err
	}
	return tx.Commit()
}

// saveRedis does the same where the data is in Redis, under a key like "shop:prod:state:42".
func saveRedis(ctx context.Context, client *redis.Client, lock *redislock.Lock, key, state string) error {
	_, err := fence.Eval(ctx, client, lock.Key(), lock.Token(),
		"return redis.call('SET', KEYS[1], ARGV[1])", []string{key}, state)
	return err
}
