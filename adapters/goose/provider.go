// Package gooselock makes goose migrations run once, however many instances of a service start together. It needs no
// advisory locks, so it suits databases without them, and PostgreSQL behind PgBouncer.
package gooselock

import (
	"database/sql"
	"errors"
	"io/fs"

	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"

	"github.com/redislock/redislock"
)

// A Lock creates providers that migrate only while they hold it. Use [New] to make one.
type Lock struct {
	manager *redislock.LockManager
	key     string
	opts    []redislock.LockOption

	// turn is nil unless the options choose the owner value, which a manager allows for one lock at a time. It is full
	// while a caller holds the lock or waits in Redis.
	turn chan struct{}
}

// New returns the Lock of a database. All instances need managers on the same Redis and must pass the same key, which
// names the lock in Redis. Use one key per database.
//
// The lock is renewed until goose releases it, and lasts for 30 s after a crash. Instances wait for their turn until
// the context that they passed to goose ends. Options can change that; see [redislock.WithWaitTimeout].
//
// If that context belongs to a session of the manager, the wait is one of that session: it can fail with
// [redislock.ErrReentrant] or [redislock.ErrDeadlock], and [redislock.WithReentry] applies. With
// [redislock.WithValue], callers of one Lock wait for each other in memory instead, and nothing of this is detected.
func New(manager *redislock.LockManager, key string, opts ...redislock.LockOption) *Lock {
	renew := []redislock.LockOption{redislock.WithAutoRenew(redislock.UntilUnlock)}
	l := &Lock{manager: manager, key: key, opts: append(renew, opts...)}
	if len(opts) > 0 && manager.Lock(ended(), key, lease, l.opts...).Value() != "" { // which sends nothing
		l.turn = make(chan struct{}, 1)
	}
	return l
}

// NewProvider is like [goose.NewProvider]. It refuses another locker. In place of [goose.WithTableName] and
// [goose.WithStore], use [Lock.NewProviderWithStore].
//
// If the lock is lost, the running migration finishes and is recorded, no further one begins, and the provider returns
// [redislock.ErrLost]. Call Up, UpTo or DownTo again to do what is left. goose names the recorded migration as the one that
// failed, as it may if the context ends just then, so a second Down or UpByOne goes one step too far. A migration that fails
// returns only its own error. With [goose.WithDisableVersioning], all migrations run before the loss is reported.
//
// A release that Redis does not confirm is no error: the lock then ends with its lease.
func (l *Lock) NewProvider(dialect goose.Dialect, db *sql.DB, fsys fs.FS, opts ...goose.ProviderOption) (*goose.Provider, error) {
	store, err := database.NewStore(dialect, goose.DefaultTablename)
	if err != nil {
		return nil, err
	}
	return l.NewProviderWithStore(dialect, store, db, fsys, opts...)
}

// NewProviderWithStore is like [Lock.NewProvider], but keeps the versions in store. For a table of another name, pass
// the result of [database.NewStore] and its dialect. For a store whose columns are not goose's, pass [goose.DialectCustom].
func (l *Lock) NewProviderWithStore(dialect goose.Dialect, store database.Store, db *sql.DB, fsys fs.FS, opts ...goose.ProviderOption) (*goose.Provider, error) {
	if store == nil {
		return nil, errors.New("store must not be nil")
	}
	locker := &locker{lock: l}
	guarded := &guardedStore{Store: store, dialect: dialect, locker: locker}
	own := []goose.ProviderOption{goose.WithLocker(locker), goose.WithStore(guarded)}
	return goose.NewProvider(goose.DialectCustom, db, fsys, append(own, opts...)...)
}
