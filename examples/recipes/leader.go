package main

import (
	"context"
	"log/slog"
	"time"

	"github.com/redislock/redislock"
)

// watch is called by every instance, and polls in one of them, until ctx ends.
func watch(ctx context.Context, locks *redislock.LockManager, every time.Duration, poll func(context.Context) error) error {
	return locks.Lead(ctx, "poller", 15*time.Second, func(term context.Context) error {
		tick := time.NewTicker(every)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				if err := poll(term); err != nil && term.Err() == nil {
					slog.Error("poll", "err", err)
				}
			case <-term.Done(): // this instance is no longer the leader
				return ctx.Err() // nil after a loss, which Lead logs before it campaigns again
			}
		}
	}, redislock.WithLossMargin(5*time.Second)) // if Redis is cut off, poll has 5 s to stop before another instance leads
}
