package servers

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// From Redis 7.2 on, WAIT covers only what its own connection has changed. So the request that confirms a handover has to
// change something, which the test can see on any server.
func TestHandoverIsConfirmedByAWrite(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t, "--repl-diskless-sync-delay", "0")
	replica := harness.StartReplica(t, server)
	admin, client := server.Client(nil), server.Client(nil)
	fence := func() string { return admin.Get(ctx, "redislock:fence").Val() }
	var wrote atomic.Bool
	client.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		if !slices.ContainsFunc(cmds, harness.IsAcquire) {
			return next(ctx, cmds)
		}
		before := fence()
		err := next(ctx, cmds)
		if fence() != before {
			wrote.Store(true)
		}
		return err
	}))
	holders := harness.NewManager(t, admin)
	m := harness.NewManager(t, client, redislock.WithReplicas(1, slowReplica))
	holder := harness.Acquire(t, holders, "key", time.Minute)
	reader := m.RLock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, admin, "key", 1)
	require.NoError(t, holder.Unlock())
	harness.Serve(t, reader)
	require.True(t, wrote.Load())

	holder = harness.Acquire(t, holders, "key", time.Minute)
	hasty := harness.NewManager(t, server.Client(nil), redislock.WithReplicas(1, 50*time.Millisecond))
	reader = hasty.RLock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, admin, "key", 1)
	require.NoError(t, harness.WaitForReplicas(admin, 1))
	replica.Freeze()
	require.NoError(t, holder.Unlock())
	require.ErrorContains(t, harness.Soon(t, reader).Err, "0 of 1 replicas")
	replica.Thaw()
}
