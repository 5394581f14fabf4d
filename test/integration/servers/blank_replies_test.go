package servers

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestHookThatClearsMissesMakesNoSecondHolder(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	client := server.Client(nil)
	client.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		err := next(ctx, cmds)
		for _, cmd := range cmds {
			if errors.Is(cmd.Err(), redis.Nil) {
				cmd.SetErr(nil)
			}
		}
		if errors.Is(err, redis.Nil) {
			return nil
		}
		return err
	}))
	m := harness.NewManager(t, client)
	for range 3 { // from then on it claims by SET
		require.NoError(t, harness.Acquire(t, m, "warm", time.Minute).Unlock())
	}
	harness.Acquire(t, harness.NewManager(t, server.Client(nil)), "key", time.Minute)
	_, err := m.TryLock(ctx, "key", time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
}

// The hook imitates a circuit breaker that drops a request and returns no error.
func TestRequestThatAHookDropsIsSentAgain(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var open atomic.Bool
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if open.Load() {
				return nil
			}
			return next(ctx, cmds)
		}))
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		open.Store(true)
		time.AfterFunc(time.Second, func() { open.Store(false) })
		require.NoError(t, l.Downgrade(ctx))
		require.NoError(t, l.Unlock())
	})
}
