package main

import (
	"context"
	"errors"
	"time"

	"github.com/go-redis/cache/v9"

	"github.com/redislock/redislock"
)

// cached gets an entry of the cache. On a miss, one caller across all instances loads
// it while the others wait.
func cached[T any](ctx context.Context, locks *redislock.LockManager, entries *cache.Cache, key string, keep time.Duration, load func(context.Context) (T, error)) (T, error) {
	return redislock.Once(ctx, locks, "load:"+key, 10*time.Second,
		func(ctx context.Context) (value T, found bool, err error) {
			err = entries.Get(ctx, key, &value)
			if errors.Is(err, cache.ErrCacheMiss) {
				return value, false, nil
			}
			return value, err == nil, err
		},
		func(ctx context.Context) (T, error) {
			// The load gets a time of its own, as a request's deadline may be too short.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
			defer cancel()
			value, err := load(ctx)
			if err != nil {
				return value, err
			}
			return value, entries.Set(&cache.Item{Ctx: ctx, Key: key, Value: value, TTL: keep})
		})
}
