package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock"
)

// A background runs jobs that their callers do not wait for.
type background struct {
	locks      *redislock.LockManager
	jobs       sync.WaitGroup
	turnedAway atomic.Int64
}

// Later starts a job. With a session of its own, the job waits for its turn, even if the caller has the order's lock.
// WithReentry would run both side by side.
func (b *background) Later(ctx context.Context, order string, job func(context.Context) error) {
	ctx = b.locks.Session(context.WithoutCancel(ctx))
	b.jobs.Go(func() {
		if err := b.locks.Do(ctx, "order:"+order, 10*time.Second, job); err != nil {
			if log.Print(err); errors.Is(err, redislock.ErrClosed) {
				b.turnedAway.Add(1)
			}
		}
	})
}

// Shutdown takes the place of the manager's Shutdown in main, which would turn away the jobs that still wait for their turn.
// They get half of the time to begin, so that the last one has the other half to finish.
func (b *background) Shutdown(ctx context.Context) error {
	var halfTime <-chan time.Time
	if deadline, ok := ctx.Deadline(); ok {
		halfTime = time.After(time.Until(deadline) / 2)
	}
	done := make(chan struct{})
	go func() { b.jobs.Wait(); close(done) }()
	select {
	case <-done:
	case <-halfTime:
	case <-ctx.Done():
	}
	err := b.locks.Shutdown(ctx)
	select {
	case <-done:
	case <-ctx.Done():
		return errors.Join(err, errors.New("some jobs may not have finished"))
	}
	if n := b.turnedAway.Load(); n > 0 {
		return errors.Join(err, fmt.Errorf("%d jobs were turned away", n))
	}
	return err
}
