package faults

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/test/integration/harness"
)

// The hook imitates CLIENT PAUSE WRITE, which blocks every script.
func TestScoutsLeaveHalfOfASmallPool(t *testing.T) {
	small := &harness.Bubble{Options: func(o *redis.Options) { o.PoolSize = 10 }}
	harness.InBubbleOf(t, small, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		b.FillPools(t)
		connections := int32(b.Dialed())
		var blocked atomic.Int32
		resume := make(chan struct{})
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			harness.AsIfWritten(cmds)
			if harness.IsScript(cmds[0], "scout.lua") {
				blocked.Add(1)
			}
			<-resume
			return next(ctx, cmds)
		}))
		defer close(resume)
		_, err := b.Manager.Inspect(ctx, "key")
		require.Error(t, err)
		require.Positive(t, blocked.Load())
		require.LessOrEqual(t, blocked.Load(), connections/2)
	})
}
