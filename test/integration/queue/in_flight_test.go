package queue

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/test/integration/harness"
)

// Over a long way, who locks and unlocks waits for the two round trips that this takes, and not
// for those of others.
func TestCallersDoNotWaitForEachOthersRoundTrips(t *testing.T) {
	harness.SkipIfShort(t)
	asOnTwoCores := func(o *redis.Options) { o.PoolSize = 20 }
	harness.InBubbleOf(t, &harness.Bubble{Options: asOnTwoCores}, func(t *testing.T, b *harness.Bubble) {
		const (
			way     = 2 * time.Millisecond
			callers = 12
			times   = 50
		)
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			defer time.Sleep(way) // after the write, as on a network
			return next(ctx, cmds)
		}))
		for range callers { // until there have been two replies for each batch that is to be in flight
			require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		}
		var all sync.WaitGroup
		for i := range callers {
			all.Go(func() {
				time.Sleep(time.Duration(i) * way / callers) // they come one by one
				for range times {
					began := time.Now()
					l := b.Manager.Lock(ctx, fmt.Sprint("key", i), time.Minute)
					if err := l.Wait().Err; err != nil {
						t.Error(err)
						return
					}
					if err := l.Unlock(); err != nil {
						t.Error(err)
					}
					if took := time.Since(began); took > 2*way {
						t.Errorf("caller %d took %v", i, took)
						return
					}
				}
			})
		}
		all.Wait()
	})
}
