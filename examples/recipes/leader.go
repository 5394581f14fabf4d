package main

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
)

// startPoller is called by the main of every instance.
func startPoller(ctx context.Context, locks *redislock.LockManager, poll func(context.Context) error) {
	go func() {
		// Lead outlasts outages. But it does not log the error that ends it, such as a refused option.
		err := watch(ctx, locks, time.Minute, poll)
		if err != nil && ctx.Err() == nil && !errors.Is(err, redislock.ErrClosed) {
			slog.Error("this instance can no longer lead", "err", err)
		}
	}()
}

// watch polls while this instance leads, until ctx ends or the manager shuts down.
func watch(ctx context.Context, locks *redislock.LockManager, every time.Duration, poll func(context.Context) error) error {
	lead := func(term context.Context) error {
		tick := time.NewTicker(every)
		defer tick.Stop()
		shortestTerm := time.After(every)
		for term.Err() == nil {
			switch err := poll(term); {
			case errors.Is(err, fence.ErrStale):
				select {
				case <-shortestTerm: // the next leader polls at once, and may be refused too
				case <-term.Done():
				}
				return err // releases the lock: the storage would refuse its token for the rest of the term
			case err != nil && term.Err() == nil:
				slog.Error("poll", "err", err)
			}
			select {
			case <-tick.C:
			case <-term.Done(): // this instance is no longer the leader
			}
		}
		return ctx.Err() // nil after a loss, which Lead logs before it campaigns again
	}
	for {
		// If Redis is cut off, poll has 5 s to stop before another instance leads. That margin needs a TTL of 15 s or more.
		err := locks.Lead(ctx, "poller", 15*time.Second, lead, redislock.WithLossMargin(5*time.Second))
		if !errors.Is(err, fence.ErrStale) {
			return err
		}
		slog.Error("resigned, to get a new token", "err", err)
	}
}
