package pipeline

import (
	"context"
	"math"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/errs"
)

// OptionsOf returns a client's options, or nil if a wrapper hides them. For a cluster client it returns the cluster
// options as well, and o has only their DialTimeout, ReadTimeout, Username and credentials providers.
func OptionsOf(client redis.UniversalClient) (o *redis.Options, cluster *redis.ClusterOptions) {
	switch c := client.(type) {
	case interface{ Options() *redis.Options }:
		return c.Options(), nil
	case interface{ Options() *redis.ClusterOptions }:
		cluster = c.Options()
		return &redis.Options{
			DialTimeout: cluster.DialTimeout, ReadTimeout: cluster.ReadTimeout, Username: cluster.Username,
			CredentialsProvider: cluster.CredentialsProvider, CredentialsProviderContext: cluster.CredentialsProviderContext,
			StreamingCredentialsProvider: cluster.StreamingCredentialsProvider,
		}, cluster
	}
	return nil, nil
}

// withTimeout returns a copy of the client whose read and write timeouts are at most timeout, or ReplyTimeout if that is 0.
// It returns nil if the client needs no copy or is not a *redis.Client. The copy shares the client's connections and hooks.
// wait is how long Redis may block before it replies; it is added as far as the client's ReadTimeout allows.
func withTimeout(client redis.UniversalClient, timeout, wait time.Duration) *redis.Client {
	c, ok := client.(*redis.Client)
	if !ok {
		return nil
	}
	if timeout == 0 {
		timeout = ReplyTimeout
	}
	read, write := orForever(c.Options().ReadTimeout), orForever(c.Options().WriteTimeout)
	if max(read, write) <= timeout {
		return nil
	}
	limit := min(timeout, read, write)
	if wait > 0 {
		limit = min(wait+timeout, read)
	}
	return c.WithTimeout(limit)
}

// orForever returns a client's timeout, or the longest duration if it has none.
func orForever(timeout time.Duration) time.Duration {
	if timeout <= 0 {
		return math.MaxInt64
	}
	return timeout
}

// Within calls f, which uses a client, and returns when ctx ends, or with errs.ErrNoAnswer after timeout. A context alone is
// not enough, as by default go-redis ignores it while reading. The abandoned f keeps running, so it must not change
// anything that the caller uses. Within is called without the mutex.
func Within[T any](ctx context.Context, timeout time.Duration, f func(context.Context) (T, error)) (T, error) {
	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var v, none T
	var err error
	if base.RunWithin(bounded, func() { v, err = f(bounded) }) && (err == nil || !errs.HasEnded(bounded)) {
		return v, err
	}
	if errs.HasEnded(ctx) {
		return none, errs.FromContext(ctx, nil)
	}
	return none, errs.NoAnswerWithin(timeout)
}
