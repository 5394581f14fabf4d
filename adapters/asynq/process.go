package asynqlock

import (
	"context"
	"errors"
	"fmt"

	"github.com/hibiken/asynq"

	"github.com/redislock/redislock"
)

// process calls a handler in its seat, and stops it when mustStop says so. asynq fails a task whose own context has ended,
// whatever the handler returns, but does not know of this one. So process fails the task: nothing tells a handler that has
// stopped from one that has finished.
func (s seat) process(ctx context.Context, limit int, handler asynq.Handler, task *asynq.Task) error {
	values := context.WithoutCancel(ctx)
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	for _, lock := range []*redislock.Lock{s.permit, s.place} {
		if lock == nil {
			continue
		}
		held, cancel := lock.Context(values)
		defer cancel()
		defer context.AfterFunc(held, func() {
			if cause := s.mustStop(limit); cause != nil {
				stop(cause)
			}
		})()
		values = context.WithoutCancel(held)
	}
	err := handler.ProcessTask(withValues{ctx, values}, task)
	if err != nil && !errors.Is(err, asynq.SkipRetry) && !errors.Is(err, asynq.RevokeTask) {
		return err
	}
	cause := s.mustStop(limit) // not ctx: a handler can learn of the loss from its place, and return before ctx has ended
	if cause == nil {
		return err
	}
	stop(cause)
	if err != nil { // it is not wrapped, or asynq would obey it
		return fmt.Errorf("asynqlock: the task was stopped: %w; its handler returned: %s", cause, err.Error())
	}
	return fmt.Errorf("asynqlock: the task was stopped: %w", cause)
}

// mustStop returns why the seat's handler must stop, or nil. A limit of 1 promises exclusion. A higher one only bounds
// the load, which repeating a task would add to. A lost permit does not matter, because the place keeps the limit.
func (s seat) mustStop(limit int) error {
	if err := s.place.Err(); errors.Is(err, redislock.ErrBroken) || limit == 1 && errors.Is(err, redislock.ErrLost) {
		return err
	}
	if err := s.permit.Err(); errors.Is(err, redislock.ErrBroken) {
		return err
	}
	return nil
}

// withValues gives a context the values of another, which never ends. context.Cause finds nothing among those values, and
// so reports the cause of the embedded context.
type withValues struct {
	context.Context
	values context.Context
}

func (c withValues) Value(key any) any {
	if value := c.values.Value(key); value != nil {
		return value
	}
	return c.Context.Value(key)
}
