package main

import (
	"context"
	"log"
	"time"

	"github.com/redislock/redislock"
)

// later runs a job that its caller does not wait for. With a session of its own, the job waits for its turn, even if the
// caller has the order's lock. WithReentry would run both side by side.
func later(ctx context.Context, locks *redislock.LockManager, order string, job func(context.Context) error) {
	ctx = locks.Session(context.WithoutCancel(ctx))
	go func() {
		if err := locks.Do(ctx, "order:"+order, 10*time.Second, job); err != nil {
			log.Print(err)
		}
	}()
}
