// Package gooselock makes goose migrations run once, however many instances of a service start together. It needs no
// support from the database, so it suits databases without advisory locks, and PostgreSQL behind PgBouncer.
package gooselock

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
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
// If that context belongs to a session of the manager, the wait is one of that session: it can fail with
// [redislock.ErrReentrant] or [redislock.ErrDeadlock], and [redislock.WithReentry] applies. With
// [redislock.WithValue], callers of one Locker wait for each other in memory instead, and nothing of this is detected.
//
// If the lock is lost during the migrations, goose continues, and then returns [redislock.ErrLost] along with the
// results. Another instance may have repeated the running migration and all later ones: the README has a remedy.
// A release that Redis does not confirm is no error: the lock then ends with its lease.
func New(manager *redislock.LockManager, key string, opts ...redislock.LockOption) lock.Locker {
	renew := []redislock.LockOption{redislock.WithAutoRenew(redislock.UntilUnlock)}
	l := &locker{manager: manager, key: key, opts: append(renew, opts...)}
	if len(opts) > 0 && manager.Lock(ended(), key, lease, l.opts...).Value() != "" { // which sends nothing
		l.turn = make(chan struct{}, 1)
	}
	return l
}

type locker struct {
	manager *redislock.LockManager
	key     string
	opts    []redislock.LockOption

	// turn is nil unless the options choose the owner value, which a manager allows for one lock at a time. It is full
	// while a caller holds the lock or waits in Redis.
	turn chan struct{}

	mu   sync.Mutex // guards hold and its fields
	hold *hold      // nil if no caller is between Lock and Unlock
}

// A hold is the time from a caller's Lock to its Unlock. Unlock is not told which lock to release, so only one hold may
// exist at a time, even if its lock was lost.
//
// Callers wait for a hold only in the key's line, where the manager finds re-entries and deadlocks. So when a caller is
// granted the key of a hold, the hold gets in line again, and the caller behind it.
type hold struct {
	ctx       context.Context   // has the caller's session, and does not end
	lock      *redislock.Lock   // after a loss, its successor, which may be waiting
	reentries []*redislock.Lock // the latest comes last
	lost      error             // the loss that Unlock has to report
}

func (l *locker) Lock(ctx context.Context, _ *sql.DB) error {
	if l.turn != nil {
		select {
		case l.turn <- struct{}{}:
		case <-ctx.Done():
			return fmt.Errorf("wait for this process to unlock %q: %w", l.key, context.Cause(ctx))
		}
	}
	for {
		held, err := l.manager.Acquire(ctx, l.key, lease, l.opts...)
		if err != nil {
			l.passTurn()
			return err
		}
		if l.begin(ctx, held) {
			return nil
		}
	}
}

func (l *locker) passTurn() {
	if l.turn != nil {
		<-l.turn
	}
}

// begin starts or reenters a hold with a lock that has just been acquired. If there is another caller's hold, it
// releases the lock and returns false.
func (l *locker) begin(ctx context.Context, held *redislock.Lock) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.hold
	switch {
	case held.Err() != nil: // the process was paused
		return false
	case h == nil:
		l.hold = &hold{ctx: context.WithoutCancel(ctx), lock: held}
		return true
	case h.lock.Token() == held.Token() && h.lock.Value() == held.Value():
		h.reentries = append(h.reentries, held)
		return true
	}
	_ = held.Release(ended())
	l.rejoin(h)
	return false
}

// rejoin puts a hold that has lost its lock in line again, unless it is waiting already. The mutex must be held.
func (l *locker) rejoin(h *hold) {
	select {
	case <-h.lock.Settled():
	default:
		return
	}
	if h.lost = h.lock.Err(); !errors.Is(h.lost, redislock.ErrLost) { // the manager may not know it yet
		h.lost = redislock.ErrLost
	}
	h.lost = fmt.Errorf("unlock %q: %w: %w", l.key, redislock.ErrNotHeld, h.lost)
	_ = h.lock.Release(ended())
	h.lock = l.manager.Lock(h.ctx, l.key, lease, l.opts...)
}

// ended returns a context that has ended, for calls that must not wait for Redis.
func ended() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

func (l *locker) Unlock(ctx context.Context, _ *sql.DB) error {
	held, lost := l.end()
	err := held.Release(ctx)
	if held != nil {
		l.passTurn()
	}
	if lost != nil {
		return lost
	}
	if !errors.Is(err, redislock.ErrNotHeld) && !errors.Is(err, redislock.ErrLost) {
		return nil // goose would report migrations that are done as failed; the manager keeps trying
	}
	return err
}

// end ends the latest re-entry, or else the hold. It returns the lock to release, which is nil without a hold.
func (l *locker) end() (held *redislock.Lock, lost error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.hold
	if h == nil {
		return nil, nil
	}
	if last := len(h.reentries) - 1; last >= 0 {
		held, h.reentries = h.reentries[last], h.reentries[:last]
		return held, h.lost
	}
	l.hold = nil
	return h.lock, h.lost
}
