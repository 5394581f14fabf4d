package main

import (
	"context"
	"time"

	"github.com/redislock/redislock"
)

// export runs five exports at a time, across all instances. The others wait for their turn.
// It is for background jobs. In a request, add a short WithWaitTimeout.
func export(ctx context.Context, locks *redislock.LockManager, write func(context.Context) error) error {
	return done(locks.Semaphore("exports", 5).Do(ctx, 1, 10*time.Second, write, redislock.WithAutoRenew(time.Hour)))
}
