package pipeline

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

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
