package servers

import (
	"fmt"
	"strings"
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

// This file runs the library on imitations of managed services, proxies and other servers.

// Whatever a manager is asked first makes it find out about the shards.
func TestShardedEndpointServesAnyFirstCall(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	connect := harness.BeforeShards(t)
	fresh := func() *redislock.LockManager { return harness.NewManager(t, connect()) }
	l := harness.Acquire(t, fresh(), "key", time.Minute)
	require.NoError(t, fresh().Break(ctx, "key", harness.ManagerID(l)))
	harness.RequireBroken(t, l)
	require.NoError(t, fresh().Semaphore("permits", 1).SetLimit(ctx, 2))
	harness.Acquire(t, fresh(), "named", time.Minute, redislock.WithValue("mine"))
	require.NoError(t, fresh().ReleaseValue(ctx, "named", "mine"))
	harness.AllAtOnce(t, fresh(), 200, func(i int) string { return fmt.Sprint("key", i%20) })

	// A key in the slot of the one fence gets no CROSSSLOT, so its waiter may not know of the shards.
	const beside = "{" + protocol.FenceKey + "}key"
	knows := fresh()
	require.NoError(t, harness.Acquire(t, knows, "key", time.Minute).Unlock())
	first := harness.Acquire(t, knows, beside, time.Hour)
	next := fresh().Lock(ctx, beside, time.Hour)
	harness.AwaitWaiters(t, connect(), beside, 1)
	require.NoError(t, first.Unlock())
	require.Equal(t, next.Value(), connect().Get(ctx, beside).Val())
	harness.Serve(t, next)
}

func TestReleaseSurvivesProxyErrors(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	for _, text := range []string{"upstream failure", "no upstream host", "ERR internal error", "ERR what nobody has seen yet"} {
		var errorsLeft atomic.Int32
		m := harness.NewManager(t, server.Client(harness.Imitation(func(command []string) []string {
			if command[0] == "eval" && errorsLeft.Add(-1) >= 0 {
				return harness.Answering(text)
			}
			return command
		}).On))
		l := harness.Acquire(t, m, text, time.Hour)
		errorsLeft.Store(4)
		require.NoError(t, l.Unlock())
		require.Zero(t, server.Client(nil).Exists(ctx, text).Val())
	}
}

func TestScriptsThatAreNotAtomicAreRefused(t *testing.T) {
	harness.Parallel(t)
	interleaved := harness.InScripts(`function(call)
  return function(name, ...)
    if name == 'SET' and ... == 'key' then call('SET', 'key', 'another client', 'PX', 60000) end
    return call(name, ...)
  end
end`)
	server := redistest.Start(t)
	m := harness.NewManager(t, server.Client(interleaved.On))
	_, err := m.TryLock(ctx, "key", time.Minute)
	require.ErrorContains(t, err, "does not run scripts atomically")
	require.Equal(t, "another client", server.Client(nil).Get(ctx, "key").Val())
}

func TestServerWithoutQueueSupportSuggestsPolling(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	_, err := harness.NewManager(t, server.Client(harness.WithoutTimeInScripts.On)).TryLock(ctx, "key", time.Minute)
	require.ErrorContains(t, err, "TIME inside scripts")
	require.ErrorContains(t, err, "WithPolling")

	for _, holds := range []bool{true, false} {
		var log harness.LogBuffer
		m := harness.NewManager(t, server.Client(harness.Without("subscribe").On), redislock.WithLogger(log.Logger()))
		l := harness.Acquire(t, m, "key", time.Minute)
		if !holds {
			require.NoError(t, l.Unlock())
		}
		harness.Eventually(t, "the log names the option", func() bool { return strings.Contains(log.String(), "WithPolling") })
		_ = l.Unlock()
	}
}

type embedsClient struct{ redis.UniversalClient }

func TestClusterClientIsFoundInAWrapper(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	type nested struct{ *embedsClient }
	first, second := harness.NewManager(t, embedsClient{c.Client(nil)}), harness.NewManager(t, &nested{&embedsClient{c.Client(nil)}})
	for i := range 10 {
		key := fmt.Sprint("key", i)
		l := harness.Acquire(t, first, key, time.Hour)
		next := second.Lock(ctx, key, time.Hour)
		harness.AwaitWaiters(t, c.Client(nil), key, 1)
		require.NoError(t, l.Unlock())
		harness.Serve(t, next)
	}
}

func TestWrapperAroundANilClientIsRejected(t *testing.T) {
	for _, client := range []redis.UniversalClient{embedsClient{}, embedsClient{(*redis.ClusterClient)(nil)}} {
		_, err := redislock.NewLockManager(client)
		require.ErrorContains(t, err, "client is nil")
	}
}

// severalDatabases has the method by which go-redis's MultiDBClient is known.
type severalDatabases struct{ redis.UniversalClient }

func (severalDatabases) ActiveDatabaseID() int { return 0 }

func TestMultiDBClientIsRejected(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	several := severalDatabases{server.Client(nil)}
	for _, client := range []redis.UniversalClient{several, embedsClient{several}} {
		_, err := redislock.NewLockManager(client)
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.ErrorContains(t, err, "several databases")
		_, err = redislock.NewQuorumManager([]redis.UniversalClient{client, server.Client(nil), server.Client(nil)})
		require.ErrorContains(t, err, "several databases")
	}
}
