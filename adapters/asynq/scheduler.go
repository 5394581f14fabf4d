package asynqlock

import (
	"context"
	"errors"
	"fmt"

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
// the lock is lost, it shuts the scheduler down and waits again. The election is [redislock.LockManager.Lead]: while
// Redis cannot be reached or refuses the client, the manager logs the cause and the instance keeps trying.
//
// A scheduler cannot be restarted after shutdown, so newScheduler creates one for each term and registers the tasks. If
// newScheduler or Start fails, another instance takes over and RunScheduler returns the error.
//
// When the lock manager is shut down or closed, RunScheduler shuts the scheduler down, resigns, and returns
// [redislock.ErrClosed]. It also returns the other errors that end Lead, such as [redislock.ErrInvalidArgument].
//
// Another instance takes over at once when the leader resigns, and within 15 s when the leader crashes or loses
// Redis. Tasks that are due in between are not enqueued. If the clocks differ, a task that is due at the moment of the
// handover may be enqueued twice. An "@every" interval starts again with each term, so schedule rare tasks by the clock.
func RunScheduler(ctx context.Context, locks *redislock.LockManager, key string, newScheduler func() (Scheduler, error)) error {
	if ctx == nil || locks == nil || newScheduler == nil {
		return invalid("context, lock manager and a function that makes the scheduler are all needed")
	}
	var failure error // kept here, because Lead drops the result of a term whose lock was lost
	campaign, stop := context.WithCancel(ctx)
	defer stop()
	err := locks.Lead(campaign, key, lease, func(term context.Context) error {
		if failure = schedule(term, newScheduler); failure != nil {
			stop()
		}
		return nil
	})
	switch {
	case failure != nil:
		return failure
	case ctx.Err() != nil && !errors.Is(err, redislock.ErrInvalidArgument):
		return nil
	case err == nil: // only the manager ends a term otherwise
		return fmt.Errorf("asynqlock: the scheduler has stopped: %w", redislock.ErrClosed)
	}
	return err
}

// schedule runs a scheduler for one term, and returns when it has stopped enqueuing.
func schedule(term context.Context, newScheduler func() (Scheduler, error)) error {
	scheduler, err := newScheduler()
	if err != nil {
		return fmt.Errorf("asynqlock: make the scheduler: %w", err)
	}
	if err := scheduler.Start(); err != nil {
		return fmt.Errorf("asynqlock: start the scheduler: %w", err)
	}
	defer scheduler.Shutdown()
	<-term.Done()
	return nil
}
