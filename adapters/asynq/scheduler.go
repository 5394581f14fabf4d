package asynqlock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hibiken/asynq"

	"github.com/redislock/redislock"
)

// A Scheduler enqueues tasks on a schedule.
type Scheduler interface {
	Start() error
	Shutdown()
}

var (
	_ Scheduler = (*asynq.Scheduler)(nil)
	_ Scheduler = (*asynq.PeriodicTaskManager)(nil)
)

// RunScheduler elects a leader among the instances that call it with the same key, and runs a scheduler there. It
// returns nil once ctx has ended and the scheduler is shut down; until then it either leads or waits for its turn. If
// the lock is lost, it shuts the scheduler down and waits again.
//
// A scheduler cannot be restarted after shutdown, so newScheduler creates one for each term and registers the tasks. If
// newScheduler or Start fails, another instance takes over and RunScheduler returns the error. Other errors match
// [redislock.ErrClosed], if the lock manager is closed, or [redislock.ErrInvalidArgument].
//
// Another instance takes over at once when the leader's ctx ends, and within 15 s when the leader crashes or loses
// Redis. Tasks that are due in between are not enqueued. If the clocks differ, a task that is due at the moment of the
// handover may be enqueued twice.
func RunScheduler(ctx context.Context, locks *redislock.LockManager, key string, newScheduler func() (Scheduler, error)) error {
	if ctx == nil || locks == nil || newScheduler == nil {
		return invalid("context, lock manager and a function that makes the scheduler are all needed")
	}
	for {
		lock, err := locks.Acquire(ctx, key, lease, redislock.WithAutoRenew(redislock.UntilUnlock))
		rest := time.Duration(0)
		switch {
		case errors.Is(err, redislock.ErrClosed), errors.Is(err, redislock.ErrInvalidArgument):
			return err
		case err != nil:
			rest = retryAfter
		default:
			if err := lead(ctx, lock, newScheduler); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(rest):
		}
	}
}

// retryAfter is how long an instance pauses when its request for the lock has failed despite the library's own retries.
const retryAfter = time.Second

// lead runs a scheduler until the lock is lost or ctx ends. It releases the lock only after the scheduler has stopped
// enqueuing.
func lead(ctx context.Context, lock *redislock.Lock, newScheduler func() (Scheduler, error)) error {
	defer func() { _ = lock.Unlock() }() // the manager keeps trying, and logs the outcome
	scheduler, err := newScheduler()
	if err != nil {
		return fmt.Errorf("asynqlock: make the scheduler: %w", err)
	}
	if err := scheduler.Start(); err != nil {
		return fmt.Errorf("asynqlock: start the scheduler: %w", err)
	}
	defer scheduler.Shutdown()
	select {
	case <-lock.Done():
	case <-ctx.Done():
	}
	return nil
}
