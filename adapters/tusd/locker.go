// Package tusdlock lets several instances of tusd share their uploads. One request at a time works on an upload, and a
// client that reconnects to another instance quickly takes over from its broken request.
package tusdlock

import (
	"context"
	"errors"
	"time"

	"github.com/tus/tusd/v2/pkg/handler"

	"github.com/redislock/redislock"
)

const (
	// lease is how long a lock outlives a process that has crashed. It is less than the 20 s for which tusd lets a
	// request wait, so that a waiting client gets through.
	lease = 10 * time.Second

	// settling is how long a request holds its lock before it can be interrupted. tusd forgets an interruption that
	// comes before it reads the body, and then runs the request to completion.
	settling = 500 * time.Millisecond
)

// A Locker is the [handler.Locker] of one instance of tusd.
type Locker struct{ manager *redislock.LockManager }

// New returns a Locker that uses manager. All instances need managers on the same Redis with the same prefix. The lock
// keys begin with "tusd:".
func New(manager *redislock.LockManager) *Locker { return &Locker{manager} }

// UseIn registers this Locker with the composer.
func (l *Locker) UseIn(composer *handler.StoreComposer) { composer.UseLocker(l) }

// NewLock returns the lock of an upload for one request. It sends nothing.
func (l *Locker) NewLock(id string) (handler.Lock, error) {
	return &lock{manager: l.manager, key: "tusd:" + id}, nil
}

type lock struct {
	manager *redislock.LockManager
	key     string
	held    *redislock.Lock
}

// Lock waits for its turn, which prompts the current holder to release the upload. It fails with
// [handler.ErrLockTimeout] when ctx ends. requestUnlock is called when another request wants the upload, or when the
// lock is lost.
func (l *lock) Lock(ctx context.Context, requestUnlock func()) error {
	held, err := l.manager.Acquire(ctx, l.key, lease, redislock.WithAutoRenew(redislock.UntilUnlock))
	switch {
	case err == nil:
	case ctx.Err() != nil:
		return handler.ErrLockTimeout
	case errors.Is(err, redislock.ErrClosed):
		return handler.ErrServerShutdown
	default:
		return err
	}
	l.held = held
	settled := time.After(settling)
	go func() { // ends with the lock
		select {
		case <-held.Contended():
		case <-held.Done():
		}
		if errors.Is(held.Err(), redislock.ErrReleased) {
			return
		}
		<-settled
		requestUnlock()
	}()
	return nil
}

// Unlock releases the lock. It waits at most 10 s for Redis.
func (l *lock) Unlock() error { return l.held.Unlock() }
