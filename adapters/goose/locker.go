// Package gooselock makes goose migrations run once, however many instances of a service start together. It needs no
// support from the database, so it suits databases without advisory locks, and PostgreSQL behind PgBouncer.
package gooselock

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/pressly/goose/v3/lock"

	"github.com/redislock/redislock"
)

// lease is how long the lock outlives a process that has crashed. Redis may fail over in
// that time without anybody losing the lock.
const lease = 30 * time.Second

// New returns a Locker for [github.com/pressly/goose/v3.WithLocker]. All instances need managers on the same Redis and
// must pass the same key, which names the lock in Redis. Use one key per database.
//
// The lock is renewed until goose releases it, and lasts for 30 s after a crash. Instances wait for their turn until
// the context that they passed to goose ends. Options can change that; see [redislock.WithWaitTimeout].
//
// If the lock is lost during the migrations, goose continues, and then returns [redislock.ErrLost] along with the
// results.
func New(manager *redislock.LockManager, key string, opts ...redislock.LockOption) lock.Locker {
	renew := []redislock.LockOption{redislock.WithAutoRenew(redislock.UntilUnlock)}
	return &locker{manager: manager, key: key, opts: append(renew, opts...), turn: make(chan struct{}, 1)}
}

type locker struct {
	manager *redislock.LockManager
	key     string
	opts    []redislock.LockOption

	// turn is full while a caller in this process holds the lock or waits in Redis. Unlock is not told which lock to
	// release, so only one may exist at a time, even if it was lost.
	turn chan struct{}
	held *redislock.Lock // owned by the caller that filled turn
}

func (l *locker) Lock(ctx context.Context, _ *sql.DB) error {
	select {
	case l.turn <- struct{}{}:
	case <-ctx.Done():
		return fmt.Errorf("wait for this process to unlock %q: %w", l.key, context.Cause(ctx))
	}
	held, err := l.manager.Acquire(ctx, l.key, lease, l.opts...)
	if err != nil {
		<-l.turn
		return err
	}
	l.held = held
	return nil
}

func (l *locker) Unlock(ctx context.Context, _ *sql.DB) error {
	held := l.held
	err := held.Release(ctx)
	<-l.turn
	return err
}
