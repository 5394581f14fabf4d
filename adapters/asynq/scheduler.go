package asynqlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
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
// the lock is lost, it shuts the scheduler down and waits again. The election is [redislock.LockManager.Lead]: while
// Redis cannot be reached or refuses the client, the manager logs the cause and the instance keeps trying.
//
// A scheduler cannot be restarted after shutdown, so newScheduler creates one for each term and registers the tasks. If
// newScheduler or Start fails, another instance takes over and RunScheduler returns the error.
//
// When the lock manager is shut down or closed, RunScheduler shuts the scheduler down, resigns, and returns
// [redislock.ErrClosed]. It also returns the other errors that end Lead, such as [redislock.ErrInvalidArgument].
//
// Another instance takes over within 15 s when the leader crashes or loses Redis. When the leader resigns, it takes over
// within half a second from an [asynq.Scheduler], and from any other when Shutdown has returned. Tasks that are due in
// between are not enqueued. If the clocks differ, a task that is due at the moment of the handover may be enqueued
// twice. An "@every" interval starts again with each term, so schedule rare tasks by the clock.
func RunScheduler(ctx context.Context, locks *redislock.LockManager, key string, newScheduler func() (Scheduler, error)) error {
	if ctx == nil || locks == nil || newScheduler == nil {
		return invalid("context, lock manager and a function that makes the scheduler are all needed")
	}
	var stopping sync.WaitGroup
	defer stopping.Wait()
	var failure error // kept here, because Lead drops the result of a term whose lock was lost
	campaign, stop := context.WithCancel(ctx)
	defer stop()
	err := locks.Lead(campaign, key, lease, func(term context.Context) error {
		if failure = schedule(term, newScheduler, &stopping); failure != nil {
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

// maxCleanUp is how long a leader keeps its lock for the Shutdown of an asynq.Scheduler. That stops the clock first, and
// then takes a round trip for each registered task. Other schedulers may enqueue until their Shutdown returns.
const maxCleanUp = 500 * time.Millisecond

// schedule runs a scheduler for one term, and returns when no more tasks become due. stopping gets the rest of its shutdown.
func schedule(term context.Context, newScheduler func() (Scheduler, error), stopping *sync.WaitGroup) error {
	scheduler, err := newScheduler()
	if err != nil {
		return fmt.Errorf("asynqlock: make the scheduler: %w", err)
	}
	if err := scheduler.Start(); err != nil {
		return fmt.Errorf("asynqlock: start the scheduler: %w", err)
	}
	<-term.Done()
	if _, stopsAtOnce := scheduler.(*asynq.Scheduler); !stopsAtOnce {
		scheduler.Shutdown()
		return nil
	}
	stopped := make(chan struct{})
	stopping.Go(func() {
		defer close(stopped)
		scheduler.Shutdown()
	})
	select {
	case <-stopped:
	case <-time.After(maxCleanUp):
	}
	return nil
}
