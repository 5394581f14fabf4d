package servers

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// A leavingConn calls a function before it asks to leave a sharded channel.
type leavingConn struct {
	net.Conn
	leaves func()
}

func (c leavingConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("sunsubscribe")) {
		c.leaves()
	}
	return c.Conn.Write(p)
}

// The server confirms a SUNSUBSCRIBE with the same message that announces a moved slot. If the manager confused the
// two, it would give up the channel of a waiter that has arrived meanwhile, and others would overtake that waiter.
func TestClusterWaiterArrivesDuringUnsubscribe(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	client, came := c.Client(nil), make(chan struct{})
	hasCome := sync.OnceFunc(func() { close(came) })
	defer hasCome()
	var leaves atomic.Int32
	m := harness.NewManager(t, c.Client(func(o *redis.ClusterOptions) {
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return leavingConn{conn, func() { leaves.Add(1); <-came }}, nil
		}
	}))
	holder := harness.Acquire(t, harness.NewManager(t, client), "key", time.Hour)
	first := m.Lock(ctx, "key", time.Hour)
	harness.AwaitWaiters(t, client, "key", 1)
	require.NoError(t, first.Unlock())
	harness.Eventually(t, "the channel is about to be left", func() bool { return leaves.Load() == 1 })

	_, err := m.TryLock(ctx, "key", time.Hour) // so that the next call wants the channel at once
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	next := m.Lock(ctx, "key", time.Hour)
	hasCome()
	harness.AwaitWaiters(t, client, "key", 1)
	require.EqualValues(t, 1, leaves.Load())
	require.NoError(t, holder.Unlock())
	harness.Serve(t, next)
}

// A waiter also finds its grant by a recheck, which would hide a message that never arrives. So its requests are held up.
func TestClusterGrantArrivesAsAMessage(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	var requests harness.Gate
	waiting := harness.NewManager(t, c.Client(func(o *redis.ClusterOptions) {
		o.NewClient = func(node *redis.Options) *redis.Client {
			client := redis.NewClient(node)
			client.AddHook(harness.PipelineHook(requests.Pass))
			return client
		}
	}))
	client := c.Client(nil)
	holder := harness.Acquire(t, harness.NewManager(t, client), "key", time.Minute)
	waiter := waiting.Lock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, client, "key", 1)
	harness.Eventually(t, "the waiter has nothing left to ask", func() bool {
		return inside.Of(waiting).Listens("key") && waiting.Stats().Requests == 0 && !inside.Of(waiting).IsRefreshingTopology()
	})

	open := requests.Shut(t)
	require.NoError(t, holder.Unlock())
	require.NoError(t, harness.Soon(t, waiter).Err)
	open()
	require.NoError(t, waiter.Unlock())
}
