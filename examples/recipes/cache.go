package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

const loadTime = 5 * time.Second

var errNoAnswer = errors.New("the cache does not answer")

// prices are cached for a minute. Then one caller, across all instances, reloads them
// while the others wait.
func prices(ctx context.Context, locks *redislock.LockManager, cache *redis.Client, load func(context.Context) (string, error)) (string, error) {
	entry := "cache:" + locks.Prefix() + "prices"
	value, err := redislock.Once(ctx, locks, "load:prices", 10*time.Second,
		func(ctx context.Context) (value string, found bool, err error) {
			ctx, cancel := context.WithTimeout(ctx, loadTime) // ends the client's retries
			defer cancel()
			value, err = cache.Get(ctx, entry).Result()
			if _, replied := errors.AsType[redis.Error](err); err != nil && !replied {
				return "", false, fmt.Errorf("%w: %w", errNoAnswer, err)
			}
			if err != nil && !errors.Is(err, redis.Nil) { // counts as a miss: the lock's request may still tell of an outage
				slog.Warn("the cache refuses a read", "err", err)
			}
			return value, err == nil, nil
		},
		func(ctx context.Context) (string, error) {
			// The load gets a time of its own, as a request's deadline may be too short.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), loadTime)
			defer cancel()
			value, err := load(ctx)
			if err != nil {
				return "", err
			}
			if err := cache.Set(ctx, entry, value, time.Minute).Err(); err != nil {
				slog.Warn("the prices are not cached", "err", err)
			}
			return value, nil
		},
		redislock.WithWaitTimeout(loadTime)) // bounds the wait for others and for Redis, not this caller's load
	if errors.Is(err, errNoAnswer) && ctx.Err() == nil { // Once never reports a function's error as an outage
		return "", fmt.Errorf("%w: %w", redislock.ErrUnavailable, err)
	}
	return value, err
}
