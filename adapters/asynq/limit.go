package asynqlock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/hibiken/asynq"

	"github.com/redislock/redislock"
)

// ErrPutBack means that a task was not processed, because its key had reached the limit set by Limit or because Redis
// could not be reached. The task still has to be processed.
var ErrPutBack = errors.New("task put back")

// Limit returns a middleware that processes at most n tasks with the same key at a time, across all servers that use it
// with the same n. Tasks whose key is empty have no limit.
//
// Each running task occupies one of n places. If none is free, the task is put back to free the worker: the handler
// fails with [ErrPutBack]. Configure asynq to count this as neither a failure nor a retry, and to deliver the task
// again soon:
//
//	asynq.Config{IsFailure: asynqlock.IsFailure, RetryDelayFunc: asynqlock.RetryDelay}
//
// A task that has no retries left would be archived instead of put back, so it keeps its worker and waits for a place
// until its context ends.
//
// The handler's context ends when the task's place is lost. A handler that keeps running after its context has ended
// keeps its place.
//
// The Redis key of a place consists of the manager's prefix, the key, ":" and a number. Any error from Limit matches
// [redislock.ErrInvalidArgument].
func Limit(locks *redislock.LockManager, n int, key func(*asynq.Task) string) (asynq.MiddlewareFunc, error) {
	switch {
	case locks == nil || key == nil:
		return nil, invalid("lock manager and a function that tells the key are both needed")
	case n < 1:
		return nil, invalid(fmt.Sprintf("limit %d: want 1 or more", n))
	}
	return func(next asynq.Handler) asynq.Handler {
		return asynq.HandlerFunc(func(ctx context.Context, task *asynq.Task) error {
			key := key(task)
			if key == "" {
				return next.ProcessTask(ctx, task)
			}
			lock, err := place(ctx, locks, key, n)
			if err != nil {
				return fmt.Errorf("asynqlock: %w: %w", ErrPutBack, err)
			}
			defer func() { _ = lock.Unlock() }() // the handler's result counts; the manager logs a failed release
			ctx, cancel := lock.Context(ctx)
			defer cancel()
			return next.ProcessTask(ctx, task)
		})
	}, nil
}

// place acquires one of the n places of a key.
func place(ctx context.Context, locks *redislock.LockManager, key string, n int) (*redislock.Lock, error) {
	renewed := redislock.WithAutoRenew(redislock.UntilUnlock)
	first := rand.IntN(n)
	for i := range n {
		lock, err := locks.TryLock(ctx, placeKey(key, (first+i)%n), lease, renewed)
		if !errors.Is(err, redislock.ErrNotAcquired) {
			return lock, err
		}
	}
	retried, _ := asynq.GetRetryCount(ctx)
	if most, _ := asynq.GetMaxRetry(ctx); retried < most {
		return nil, fmt.Errorf("%d of %q are being processed: %w", n, key, redislock.ErrNotAcquired)
	}
	return locks.Acquire(ctx, placeKey(key, first), lease, renewed)
}

func placeKey(key string, i int) string { return fmt.Sprintf("%s:%d", key, i) }

// IsFailure is meant for the IsFailure field of [asynq.Config]. It reports whether err is a failure; putting a task
// back is not.
func IsFailure(err error) bool { return err != nil && !errors.Is(err, ErrPutBack) }

// RetryDelay is meant for the RetryDelayFunc field of [asynq.Config]. It delays a task that was put back by 1 to 3 s,
// and uses [asynq.DefaultRetryDelayFunc] for other tasks.
func RetryDelay(n int, err error, task *asynq.Task) time.Duration {
	if errors.Is(err, ErrPutBack) {
		return time.Second + rand.N(2*time.Second)
	}
	return asynq.DefaultRetryDelayFunc(n, err, task)
}
