package goredis

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// patience bounds the wait for something that must happen.
const patience = time.Minute

func closing[C redis.UniversalClient](t *testing.T, client C) C {
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func newClient(t *testing.T, m *miniredis.Miniredis) *redis.Client {
	return closing(t, redis.NewClient(&redis.Options{Addr: m.Addr(), ReadTimeout: patience}))
}

// newCluster returns a cluster client with one node.
func newCluster(t *testing.T, m *miniredis.Miniredis) *redis.ClusterClient {
	slots := []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{{Addr: m.Addr()}}}}
	return closing(t, redis.NewClusterClient(&redis.ClusterOptions{
		ReadTimeout:  patience,
		ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) { return slots, nil },
	}))
}

func receive[T any](t *testing.T, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(patience):
		t.Fatal("nothing has happened")
	}
	return v
}

type wrapper struct{ redis.UniversalClient }

func TestWrappersAreLookedThrough(t *testing.T) {
	client := newClient(t, miniredis.RunT(t))
	require.Equal(t, []redis.UniversalClient{wrapper{client}, client}, slices.Collect(Unwrap(wrapper{client})))
	require.False(t, IsNil(wrapper{client}))
	require.True(t, IsNil(wrapper{(*redis.Client)(nil)}))
	require.False(t, IsUnknownClient(client))
	require.False(t, IsUnknownClient(wrapper{client}))
}

func TestAutoPipelinerIsLookedThrough(t *testing.T) {
	client := newClient(t, miniredis.RunT(t))
	auto, err := client.AutoPipeline()
	require.NoError(t, err)
	found := slices.Collect(Unwrap(auto))
	require.Len(t, found, 2)
	require.Same(t, client, found[1])
	require.True(t, IsUnknownClient(auto))
}

func TestOnlyARingSubscribesLikeOne(t *testing.T) {
	m := miniredis.RunT(t)
	require.False(t, SubscribesLikeRing(newClient(t, m)))
	require.False(t, SubscribesLikeRing(newCluster(t, m)))
	require.Zero(t, m.TotalConnectionCount())
	require.True(t, SubscribesLikeRing(closing(t, redis.NewRing(&redis.RingOptions{Addrs: map[string]string{"a": m.Addr()}}))))
}

// An echoCounter is a hook that counts the ECHO commands that are sent alone.
type echoCounter struct{ n int }

func (*echoCounter) DialHook(next redis.DialHook) redis.DialHook { return next }

func (*echoCounter) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (h *echoCounter) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if cmd.Name() == "echo" {
			h.n++
		}
		return next(ctx, cmd)
	}
}

func TestHooksAreFoundInOrder(t *testing.T) {
	m := miniredis.RunT(t)
	for _, client := range []redis.UniversalClient{newClient(t, m), newCluster(t, m)} {
		require.Empty(t, HooksOf(client))
		hooks := []redis.Hook{&echoCounter{1}, &echoCounter{2}}
		client.AddHook(hooks[0])
		client.AddHook(hooks[1])
		require.Equal(t, hooks, HooksOf(client), "%T", client)
	}
}

func TestCopyWithTimeoutRunsEachHookOnce(t *testing.T) {
	client, hook := newClient(t, miniredis.RunT(t)), new(echoCounter)
	client.AddHook(hook)
	require.NoError(t, client.WithTimeout(2*patience).Echo(t.Context(), "").Err())
	require.Equal(t, 1, hook.n)
	require.Len(t, HooksOf(client), 1)
}

func TestPipelinesFillThePipelinePool(t *testing.T) {
	const pipelines = redis.DefaultPipelinePoolSize + 2
	for _, size := range []int{0, 3} {
		m := miniredis.RunT(t)
		arrived, release := make(chan bool, pipelines), make(chan bool)
		require.NoError(t, m.Server().Register("HOLD", func(c *server.Peer, _ string, _ []string) {
			arrived <- true
			<-release
			c.WriteOK()
		}))
		o := &redis.Options{Addr: m.Addr(), PoolSize: pipelines, PipelinePoolSize: size, ReadTimeout: patience}
		client := closing(t, redis.NewClient(o))
		var running sync.WaitGroup
		t.Cleanup(func() { close(release); running.Wait() })
		for range pipelines {
			running.Go(func() {
				pipe := client.Pipeline()
				pipe.Do(context.Background(), "hold")
				_, _ = pipe.Exec(context.Background())
			})
			receive(t, arrived)
		}

		forPipelines := PipelinePoolSize(client, client.Options())
		want := []int{pipelines - forPipelines, forPipelines}
		var connections []int
		for _, pool := range Pools(client) {
			connections = append(connections, int(pool.TotalConns))
		}
		require.Equal(t, want, connections)
	}
}
