package api

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// The key's value may be another program's, and a megabyte long.
func TestClaimsOfOneKeyReadItsValueOnce(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "earlier", time.Minute).Unlock())
		require.NoError(t, b.Server.Set("key", "another program's"))
		var mostClaims atomic.Int64
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			var claims int64
			for _, cmd := range cmds {
				switch args := cmd.Args(); {
				case cmd.Name() == "set" && fmt.Sprint(args[1]) == "key":
					claims++
				case cmd.Name() == "mget":
					assert.Len(t, args, 2)
				}
			}
			mostClaims.Store(max(mostClaims.Load(), claims))
			return next(ctx, cmds)
		}))
		b.Delay.Store(int64(time.Millisecond))
		var tries sync.WaitGroup
		for range 50 {
			tries.Go(func() {
				_, err := b.Manager.TryLock(ctx, "key", time.Minute)
				assert.ErrorAs(t, err, new(*redislock.HeldError))
			})
		}
		tries.Wait()
		require.Greater(t, mostClaims.Load(), int64(1), "no two claims have shared a pipeline")
	})
}

func TestOversizedKeyIsNotCopied(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		key := strings.Repeat("k", 2<<20)
		_, one := b.Manager.TryLock(ctx, key, time.Minute)
		_, several := b.Manager.TryLockAll(ctx, []string{"short", key}, time.Minute)
		_, inspected := b.Manager.Inspect(ctx, key)
		for _, err := range []error{one, several, inspected} {
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
			require.ErrorContains(t, err, "2097152 bytes")
			var failure *redislock.Error
			require.ErrorAs(t, err, &failure)
			require.Less(t, len(failure.Key), 1000)
		}
	})
}
