package main

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

const loadTime = 5 * time.Second

// prices are cached for a minute. Then one caller, across all instances, reloads them
// while the others wait.
func prices(ctx context.Context, locks *redislock.LockManager, cache *redis.Client, load func(context.Context) (string, error)) (string, error) {
	entry := "cache:" + locks.Prefix() + "prices"
	return redislock.Once(ctx, locks, "load:prices", 10*time.Second,
		func(ctx context.Context) (value string, found bool, err error) {
			value, err = cache.Get(ctx, entry).Result()
			if errors.Is(err, redis.Nil) {
				return "", false, nil
			}
			return value, err == nil, err
		},
		func(ctx context.Context) (string, error) {
			// The load gets a time of its own, as a request's deadline may be too short.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), loadTime)
			defer cancel()
			value, err := load(ctx)
			if err != nil {
				return "", err
			}
			return value, cache.Set(ctx, entry, value, time.Minute).Err()
		},
		redislock.WithWaitTimeout(loadTime)) // bounds the wait for others and for Redis, not this caller's load
}
