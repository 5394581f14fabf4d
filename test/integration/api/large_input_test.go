package api

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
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
		var mostClaims atomic.Int64
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			var claims int64
			for _, cmd := range cmds {
				switch args := cmd.Args(); {
				case cmd.Name() == "set" && fmt.Sprint(args[1]) == "key":
					claims++
				case cmd.Name() == "mget":
					assert.LessOrEqual(t, strings.Count(fmt.Sprint(args), " key"), 1, args)
				}
			}
			mostClaims.Store(max(mostClaims.Load(), claims))
			return next(ctx, cmds)
		}))
		for range 2 { // the first shows that the server allows claims, and the second loads their script
			require.NoError(t, harness.Acquire(t, b.Manager, "earlier", time.Minute).Unlock())
			synctest.Sleep(time.Second)
		}
		require.NoError(t, b.Server.Set("key", "another program's"))
		b.Delay.Store(int64(time.Millisecond))
		var tries sync.WaitGroup
		for i := range 20 { // these occupy the connections, so that the tries for the key wait for one pipeline
			tries.Go(func() {
				_, err := b.Manager.TryLock(ctx, fmt.Sprint("other", i), time.Minute)
				assert.NoError(t, err)
			})
			synctest.Wait()
		}
		for range 50 {
			tries.Go(func() {
				_, err := b.Manager.TryLock(ctx, "key", time.Minute)
				assert.ErrorAs(t, err, new(*redislock.HeldError))
			})
			synctest.Wait()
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
