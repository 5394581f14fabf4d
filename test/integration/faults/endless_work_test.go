package faults

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// These tests check that what a fault has set off neither grows nor outlasts it.

// The cluster is an imitation: both addresses lead to one server.
func TestTopologyReloadsStopAfterStartingWithOneMasterDown(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		const lostKey, otherKey = "a", "b"
		var down atomic.Bool
		var reloads atomic.Int32
		o, border := b.ClientOptions(0), int(protocol.SlotOf(lostKey))
		client := redis.NewClusterClient(&redis.ClusterOptions{
			ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
				reloads.Add(1)
				return []redis.ClusterSlot{
					{Start: 0, End: border - 1, Nodes: []redis.ClusterNode{{Addr: "127.0.0.1:1"}}},
					{Start: border, End: protocol.Slots - 1, Nodes: []redis.ClusterNode{{Addr: "127.0.0.1:2"}}},
				}, nil
			},
			Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
				if down.Load() && strings.HasSuffix(addr, ":2") {
					return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
				}
				return b.Dial(ctx, network, addr)
			},
			MaintNotificationsConfig: o.MaintNotificationsConfig, PoolSize: 200,
		})
		defer client.Close()
		m, err := redislock.NewLockManager(client, redislock.WithLogger(slog.New(slog.DiscardHandler)))
		require.NoError(t, err)
		defer m.Close()

		down.Store(true)
		failing := m.Lock(ctx, lostKey, time.Minute)
		require.NoError(t, harness.Acquire(t, m, otherKey, time.Minute).Unlock())
		require.Error(t, failing.Wait().Err)
		time.Sleep(time.Minute)
		down.Store(false)
		require.NoError(t, harness.Acquire(t, m, lostKey, time.Minute).Unlock())

		time.Sleep(time.Minute)
		before := reloads.Load()
		time.Sleep(10 * time.Minute)
		require.Zero(t, reloads.Load()-before)
	})
}

// After a refusal of keyspace events, each key has a request of its own.
func TestRequestsToSubscribeDoNotMultiplyWhileRedisIsBusy(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		const keys, seconds = 5, 10
		const most = 3 * keys * seconds
		var busy atomic.Bool
		var refused atomic.Int32
		require.NoError(t, b.Client.Ping(ctx).Err()) // with which the server begins
		b.Server.Server().SetPreHook(func(c *server.Peer, command string, args ...string) bool {
			switch {
			case command != "SUBSCRIBE" || !strings.HasPrefix(args[0], "__keyspace@"):
				return false
			case busy.Load() && refused.Add(1) <= most:
				c.WriteError("BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.")
			default:
				c.WriteError("NOPERM No permissions to access a channel")
			}
			return true
		})
		for i := range keys {
			key := fmt.Sprint("order:", i)
			require.NoError(t, b.Server.Set(key, "another's"))
			b.Manager.Lock(ctx, key, time.Hour)
		}
		time.Sleep(500 * time.Millisecond)
		b.Delay.Store(int64(time.Millisecond))
		busy.Store(true)
		time.Sleep(seconds * time.Second)
		n := int(refused.Load())
		busy.Store(false)
		require.Greater(t, n, keys*seconds, "it keeps asking")
		require.LessOrEqual(t, n, most)
	})
}

func TestMissingPermissionToCountSubscribersIsLoggedOnceInACluster(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	client := redistest.StartCluster(t, 3, 0).Client(nil)
	require.NoError(t, client.ForEachMaster(ctx, func(ctx context.Context, master *redis.Client) error {
		return master.Do(ctx, "acl", "setuser", "default", "-pubsub").Err()
	}))
	var log harness.LogBuffer
	m, err := redislock.NewLockManager(client, redislock.WithLogger(log.Logger()))
	require.NoError(t, err)
	defer m.Close()
	for i := range 5 {
		key := fmt.Sprint("order:", i)
		holder, waiter := harness.Acquire(t, m, key, time.Hour), m.Lock(ctx, key, time.Hour)
		harness.AwaitWaiters(t, client, key, 1)
		require.NoError(t, holder.Unlock())
		harness.Serve(t, waiter)
	}
	require.NoError(t, m.Close())
	require.Equal(t, 1, strings.Count(log.String(), "scripts cannot count subscribers"))
}
