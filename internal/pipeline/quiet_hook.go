package pipeline

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/goredis"
)

// A quietHook hides from the application's hooks that a scout was given up on an idle connection. The client itself would
// have waited much longer, and a circuit breaker would count a failure for each such connection. All other failures stay
// visible, so an outage still opens the breaker. It is the innermost hook of the scout's copy of the client.
type quietHook struct {
	scout    redis.Cmder
	stamp    *goredis.Stamp
	timedOut atomic.Bool
}

func (*quietHook) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (*quietHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (q *quietHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		err := next(ctx, cmds)
		sent := slices.Contains(cmds, q.scout) && q.stamp.WrittenAfter() > 0 // a handshake comes here too, and has to fail
		if !sent || !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		q.timedOut.Store(true)
		q.scout.SetErr(nil)
		return nil
	}
}
