package pipeline

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/home"
	"github.com/redislock/redislock/internal/protocol"
)

// This file helps with calls of the client outside the batches.

// Within returns the result of f, which calls the client, or fault.ErrNoAnswer once most has passed. f is then left
// behind, so it may change nothing that its caller uses. A context would not do, as go-redis heeds none while it reads
// by default, and Patient can shorten the time-outs of a *redis.Client only.
func Within[T any](most time.Duration, f func() (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(context.Background(), most)
	defer cancel()
	var v, none T
	var err error
	if !home.Joins(ctx, func() { v, err = f() }) {
		return none, fault.NoAnswerWithin(most)
	}
	return v, err
}

// maxPersist is the maximum number of times that Persist calls its function.
const maxPersist = 5

// Persist calls f, which sends a request that is safe to run twice. It retries if Redis replies that it cannot serve
// the request yet, or not on this connection, such as while it loads its data or a password is being changed. It
// retries for about 0.1 s, and only as long as ctx lasts.
func Persist[T any](ctx context.Context, f func() (T, error)) (T, error) {
	for attempt := 1; ; attempt++ {
		v, err := f()
		if attempt == maxPersist || !protocol.IsAnswer(err) || protocol.Classify(err).Settled() || ctx.Err() != nil {
			return v, err
		}
		time.Sleep(Backoff(attempt - 1))
	}
}
