package gocronlock

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/redislock/redislock"
)

// An Elector makes all jobs run in one instance, the leader. Pass it to [gocron.WithDistributedElector].
//
// Another instance takes over at once when the leader is closed, and within 15 s when it crashes or loses Redis. Around
// that moment a run may be skipped or, if the clocks differ, take place in both instances, one after the other. If that
// matters, use a [Locker].
type Elector struct {
	locks *redislock.LockManager
	key   string
	term  atomic.Pointer[redislock.Lock] // the lock of the latest term; nil before the first

	resign   context.CancelFunc
	resigned chan struct{} // closed when lead has ended
	err      error         // error of the last release; read it only after resigned is closed
}

var _ gocron.Elector = (*Elector)(nil)

// NewElector returns an Elector that campaigns until it is closed. All instances that use the same key share one
// leader.
//
// Any error matches [redislock.ErrInvalidArgument].
func NewElector(locks *redislock.LockManager, key string) (*Elector, error) {
	if locks == nil {
		return nil, invalid("the lock manager is nil")
	}
	ctx, cancel := context.WithCancel(context.Background())
	e := &Elector{locks: locks, key: key, resign: cancel, resigned: make(chan struct{})}
	first := e.campaign(ctx)
	select {
	case <-first.Settled():
		if err := first.Err(); errors.Is(err, redislock.ErrInvalidArgument) {
			cancel()
			return nil, err
		}
	default:
	}
	go e.lead(ctx, first)
	return e, nil
}

func (e *Elector) campaign(ctx context.Context) *redislock.Lock {
	return e.locks.Lock(ctx, e.key, lease, redislock.WithAutoRenew(redislock.UntilUnlock))
}

// retryAfter is the pause after a campaign that has failed despite the library's own retries.
const retryAfter = time.Second

// lead waits in line for the lock, leads for as long as it holds it, and starts over. Close stops it and waits for it
// to return. Closing the lock manager also stops it.
//
// Every requested lock is released here, even if ctx has ended meanwhile; otherwise it would be renewed forever.
func (e *Elector) lead(ctx context.Context, lock *redislock.Lock) {
	defer close(e.resigned)
	for {
		err := lock.Wait().Err
		rest := time.Duration(0)
		switch {
		case errors.Is(err, redislock.ErrClosed):
			return
		case err != nil:
			rest = retryAfter
		default:
			e.term.Store(lock)
			select {
			case <-lock.Done():
			case <-ctx.Done():
			}
			if e.err = lock.Unlock(); errors.Is(e.err, redislock.ErrNotHeld) {
				e.err = nil // lost: there is nothing to release
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(rest):
		}
		lock = e.campaign(ctx)
	}
}

// IsLeader is called by gocron. It returns nil if this instance is the leader, and otherwise an error that matches
// [redislock.ErrNotHeld]. It returns at once, without a round trip.
func (e *Elector) IsLeader(context.Context) error {
	lock := e.term.Load()
	if lock == nil {
		return fmt.Errorf("gocronlock: this instance has not been the leader yet: %w", redislock.ErrNotHeld)
	}
	if err := lock.Err(); err != nil {
		return fmt.Errorf("gocronlock: this instance is the leader no longer: %w: %w", redislock.ErrNotHeld, err)
	}
	return nil
}

// Context returns a context for a job's work. It ends when this instance stops being the leader, or when parent, the
// context that gocron gives the job, ends. Use [redislock.FromContext] on it to get the lock and its fencing token. The
// job must call cancel when it is done.
func (e *Elector) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	return e.term.Load().Context(parent)
}

// Close resigns, so that another instance can lead. Call it after shutting down the scheduler, so that no job still
// runs here, and before shutting down the lock manager. It waits at most 10 s for Redis. If it returns an error,
// another instance takes over within 15 s.
func (e *Elector) Close() error {
	e.resign()
	<-e.resigned
	return e.err
}
