package servers

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// through makes a cluster client's connections go through an imitation.
func through(change harness.Imitation) func(*redis.ClusterOptions) {
	return func(o *redis.ClusterOptions) {
		var plain redis.Options
		change.On(&plain)
		o.Dialer = plain.Dialer
	}
}

// An ASK of an earlier move is imitated: it sends the extension to a node that imports the slot, ahead of the key.
func TestClusterExtensionAfterAStaleASKLosesNothing(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 2, 0)
	slot := int(protocol.SlotOf("key"))
	target := harness.OtherMaster(t, c, slot)
	var asks atomic.Int32
	m := harness.NewManager(t, c.Client(through(func(command []string) []string {
		extends := slices.Contains(command, protocol.TextOf("extend.lua")) || slices.Contains(command, protocol.DigestOf("extend.lua"))
		if extends && asks.Add(-1) >= 0 {
			return harness.Answering(fmt.Sprint("ASK ", slot, " ", target.Addr))
		}
		return command
	})))
	l := harness.Acquire(t, m, "key", time.Minute)
	require.NoError(t, c.BeginMove(slot, target))
	// On a busy machine the extension stalls, and a hedge takes one of the answers. The test then tries again.
	harness.Eventually(t, "the importing node is asked, and then the master", func() bool {
		asks.Store(2) // for the node's client, and then for the cluster's
		require.NoError(t, l.Extend(ctx, time.Hour))
		return asks.Load() == -2
	})

	require.NoError(t, c.MoveKeys(slot, target))
	require.NoError(t, c.EndMove(slot, target))
	require.NoError(t, c.Node(target).Del(ctx, "key").Err())
	require.ErrorIs(t, l.Extend(ctx, time.Hour), redislock.ErrLost, "a loss that a redirection finds is confirmed")
}

// The replica is imitated by a connection on which plain reads find nothing.
func TestClusterHolderIsFoundAlthoughReadsAreStale(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 1, 0)
	holder := harness.NewManager(t, c.Client(nil))
	m := harness.NewManager(t, c.Client(through(func(command []string) []string {
		if command[0] == "get" || command[0] == "zrange" {
			command[1] = "nothing"
		}
		return command
	})))
	for _, l := range []*redislock.Lock{harness.Acquire(t, holder, "key", time.Hour), harness.AcquireRead(t, holder, "read", time.Hour)} {
		require.NoError(t, m.Break(ctx, l.Key(), harness.ManagerID(l)))
		harness.RequireBroken(t, l)
	}
	l := harness.Acquire(t, holder, "key", time.Hour)
	_, err := m.TryLock(ctx, "key", time.Hour, redislock.WithSteal(harness.ManagerID(l)))
	require.NoError(t, err)
}

// withDeadMaster lists a failed master that has no slots, as go-redis does.
type withDeadMaster struct {
	*redis.ClusterClient
	dead *redis.Client
}

func (c withDeadMaster) ForEachMaster(ctx context.Context, f func(context.Context, *redis.Client) error) error {
	if err := f(ctx, c.dead); err != nil {
		return err
	}
	return c.ClusterClient.ForEachMaster(ctx, f)
}

func TestClusterMasterWithoutSlotsIsIgnored(t *testing.T) {
	harness.Parallel(t)
	dead := redistest.Start(t)
	client := withDeadMaster{redistest.StartCluster(t, 2, 0).Client(nil), dead.Client(nil)}
	dead.Kill()
	m := harness.NewManager(t, client, redislock.WithKeyspaceEvents(redislock.KeyspaceRequired))
	for i := range 10 {
		harness.Acquire(t, m, fmt.Sprint("key", i), time.Hour)
	}
	listed := 0
	for _, err := range m.Locks(ctx, "*") {
		require.NoError(t, err)
		listed++
	}
	require.Equal(t, 10, listed)
}

func TestClusterThatRefusesAndThenHangsBlocksNoCall(t *testing.T) {
	harness.Parallel(t)
	var hangs atomic.Bool
	over := make(chan struct{})
	client := redis.NewClusterClient(&redis.ClusterOptions{ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
		if hangs.Load() {
			<-over
		}
		return nil, harness.ErrorReply("BUSY Redis is busy running a script")
	}})
	defer client.Close()
	m, err := redislock.NewLockManager(client)
	require.NoError(t, err)
	defer m.Close()
	defer close(over)
	require.ErrorContains(t, m.Lock(ctx, "key", time.Minute).Wait().Err, "BUSY")
	hangs.Store(true)
	failed := make(chan error, 1)
	go func() {
		short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		failed <- m.Lock(short, "another", time.Minute).Wait().Err
	}()
	require.ErrorIs(t, harness.Receive(t, failed), context.DeadlineExceeded)
}

func TestClusterWithoutShardedChannelsKeepsAPollingManagerIdle(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 1, 0)
	require.NoError(t, c.Client(nil).Set(ctx, "key", "another program's", time.Hour).Err())
	for mode, attempts := range map[redislock.KeyspaceMode]int32{redislock.KeyspaceOff: 0, redislock.KeyspaceAuto: 1} {
		var polls, subscriptions atomic.Int32
		m := harness.NewManager(t, c.Client(through(func(command []string) []string {
			if command[0] == "ssubscribe" {
				subscriptions.Add(1)
			} else if command[0] == "eval" && command[1] == protocol.TextOf("poll.lua") && polls.Add(1) == 3 {
				return harness.Answering("CLUSTERDOWN for a moment")
			}
			return harness.Without("ssubscribe")(command)
		})), redislock.WithPolling(5*time.Millisecond), redislock.WithKeyspaceEvents(mode))
		l := m.Lock(ctx, "key", time.Hour)
		harness.Eventually(t, "it polls on, and looks for no server", func() bool {
			return polls.Load() > 40 && subscriptions.Load() >= attempts && !inside.Of(m).IsRefreshingTopology()
		})
		require.Equal(t, attempts, subscriptions.Load())
		require.NoError(t, l.Err())
	}
}

// autoPipelinerOf returns the result of a client's AutoPipeline.
func autoPipelinerOf(t *testing.T, client redis.UniversalClient) redis.UniversalClient {
	pipeliner, err := client.AutoPipeline()
	require.NoError(t, err)
	t.Cleanup(func() { _ = pipeliner.Close() })
	return pipeliner
}

type privateClient interface{ redis.UniversalClient }

func TestClusterClientIsFoundInUnexportedFields(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 1, 0)
	for i, client := range []redis.UniversalClient{struct{ privateClient }{c.Client(nil)}, autoPipelinerOf(t, c.Client(nil))} {
		key := fmt.Sprint("key", i)
		holder := harness.Acquire(t, harness.NewManager(t, c.Client(nil)), key, time.Hour)
		next := harness.NewManager(t, client).Lock(ctx, key, time.Hour)
		harness.AwaitWaiters(t, c.Client(nil), key, 1)
		channels := c.Node(c.Servers[0]).PubSubShardChannels(ctx, "*").Val()
		require.Contains(t, strings.Join(channels, " "), strings.Split(next.Value(), ".")[0], "it listens as in a cluster")
		require.NoError(t, holder.Unlock())
		harness.Serve(t, next)
	}
}
