package servers

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// A client that follows redirections sends each command of a pipeline to its own server, in its own time. So a token
// that INCRBY draws could be older than another holder's by the time that SET takes the key.
func TestClusterRedirectedSetNXFallsBackToAScript(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	client := c.Client(nil)
	var plain, scripts atomic.Int64
	client.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		for _, cmd := range cmds {
			switch cmd.Name() {
			case "set", "incrby":
				plain.Add(1)
			case "eval":
				scripts.Add(1)
			}
		}
		return next(ctx, cmds)
	}))
	m := harness.NewManager(t, client)
	for range 3 { // from then on it claims by plain commands
		require.NoError(t, harness.Acquire(t, m, "{slot}first", time.Minute).Unlock())
	}
	before := scripts.Load()
	slot := slotOf(t, client, "{slot}")
	to := harness.OtherMaster(t, c, slot)
	require.NoError(t, c.BeginMove(slot, to))
	l := m.Lock(ctx, "{slot}second", time.Minute)
	harness.Eventually(t, "the claim is redirected", func() bool { return scripts.Load() > before })
	require.NoError(t, c.MoveKeys(slot, to))
	require.NoError(t, c.EndMove(slot, to))
	harness.Serve(t, l)
	require.Zero(t, plain.Load())
}

// A second server takes over with a state in which the key is shared, as a replica does that lacks the last writes.
func TestSharedHolderAfterDataLossHasAHigherTokenThanTheWriter(t *testing.T) {
	harness.Parallel(t)
	for name, share := range sharings {
		t.Run(name, func(t *testing.T) {
			master, promoted := redistest.Start(t).Client(nil), redistest.Start(t).Client(nil)
			before, after := harness.NewManager(t, master), harness.NewManager(t, promoted)
			sharers := protocol.KeysOf("key").Sharers
			first, err := share(before, time.Hour)
			require.NoError(t, err)
			for _, key := range []string{"key", sharers, protocol.FenceKey} {
				require.NoError(t, promoted.Restore(ctx, key, time.Hour, master.Dump(ctx, key).Val()).Err())
			}
			require.NoError(t, first.Unlock())
			writer := harness.Acquire(t, before, "key", time.Hour)
			require.NoError(t, writer.Unlock())

			time.Sleep(30 * time.Millisecond) // the least that a failover has to take
			next, err := share(after, time.Hour)
			require.NoError(t, err)
			require.Greater(t, next.Token(), writer.Token())
			if name == "reader" {
				require.Equal(t, next.Token(), harness.AcquireRead(t, after, "key", time.Minute).Token(), "the new token is shared")
			}
		})
	}
}

// A storage that records the highest token must refuse none of the readers.
func TestReadersShareOneToken(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	plain := harness.NewManager(t, server.Client(nil), redislock.WithPrefix("app:"))
	withoutInfo := harness.NewManager(t, harness.ACLClient(t, server, harness.ACLRules), redislock.WithPrefix("app:"))
	for key, managers := range map[string][]*redislock.LockManager{
		"a": {plain, plain, withoutInfo, plain},
		"b": {withoutInfo, plain, withoutInfo},
	} {
		first := harness.AcquireRead(t, managers[0], key, time.Minute)
		for _, m := range managers[1:] {
			require.Equal(t, first.Token(), harness.AcquireRead(t, m, key, time.Minute).Token())
		}
	}
}

// sharings are the ways to share "key".
var sharings = map[string]func(m *redislock.LockManager, ttl time.Duration, opts ...redislock.LockOption) (*redislock.Lock, error){
	"reader": func(m *redislock.LockManager, ttl time.Duration, opts ...redislock.LockOption) (*redislock.Lock, error) {
		return m.TryRLock(ctx, "key", ttl, opts...)
	},
	"permit": func(m *redislock.LockManager, ttl time.Duration, opts ...redislock.LockOption) (*redislock.Lock, error) {
		return m.Semaphore("key", 2).TryAcquire(ctx, 1, ttl, opts...)
	},
}

// Keys that linger draw tokens in advance, from the fence that all keys share.
func TestTokensRiseAcrossFlushAllWithLingeringKeys(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		time.Sleep(time.Second)
		for range 1000 {
			require.NoError(t, harness.Acquire(t, b.Manager, "lingers", time.Minute, redislock.WithLinger(5*time.Millisecond)).Unlock())
		}
		before := harness.Acquire(t, b.Manager, "key", time.Minute)
		require.Greater(t, before.Token(), time.Now().UnixMicro()+500)
		require.NoError(t, before.Unlock())
		b.Server.FlushAll()
		after := harness.Acquire(t, b.Manager, "key", time.Minute)
		require.Greater(t, after.Token(), before.Token())
		require.NoError(t, after.Unlock())
	})
}
