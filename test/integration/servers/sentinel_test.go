package servers

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// failOver kills the master, and returns a client of the one that takes its place.
func failOver(t *testing.T, s *redistest.Sentinels) *redis.Client {
	t.Helper()
	victim, err := s.Current()
	require.NoError(t, err)
	victim.Kill()
	return s.Node(heirOf(t, s, victim))
}

func heirOf(t *testing.T, s *redistest.Sentinels, victim *redisserver.Server) (heir *redisserver.Server) {
	t.Helper()
	for end := time.Now().Add(harness.Patience); ; time.Sleep(5 * time.Millisecond) {
		var err error
		if heir, err = s.Current(); err == nil && heir != victim {
			return heir
		}
		require.True(t, time.Now().Before(end), "no replica takes over")
	}
}

// A Sentinel's nil is not the master's: it does not say that the key is free.
func TestCallsFailIfNoSentinelKnowsTheMaster(t *testing.T) {
	harness.Parallel(t)
	manager := harness.NewManager(t, redistest.UnknownMaster(t))
	_, err := manager.Leader(ctx, "key")
	require.Error(t, err)
	require.NotErrorIs(t, err, redislock.ErrNoLeader)
	err = manager.ReleaseValue(ctx, "key", "value")
	require.Error(t, err)
	require.NotContains(t, err.Error(), "majority")
}

// kill -9 of the master under load: all go on with the new one, tokens rise, and a
// line whose holder is still there keeps its order over all managers.
func TestSentinelFailover(t *testing.T) {
	harness.Parallel(t)
	s := redistest.StartSentinels(t, 2, 3)
	work := newLoad(t)
	work.forgets = true
	var managers [3]*redislock.LockManager
	for i := range managers {
		managers[i] = harness.NewManager(t, s.Client(nil))
		for j := range 12 {
			work.run(managers[i], "key"+strconv.Itoa(j%6), 3*time.Second)
		}
	}
	client := s.Client(nil)
	holder := harness.Acquire(t, managers[0], "line", time.Minute)
	order := &harness.Turns{T: t}
	for i := range 12 {
		order.Add(i, managers[i%3].Lock(ctx, "line", time.Minute))
		harness.AwaitWaiters(t, client, "line", i+1)
	}
	work.goesOn(1000)
	require.NoError(t, harness.WaitForReplicas(client, 2))
	heir := failOver(t, s)
	harness.Eventually(t, "all listen to the heir", func() bool {
		channels, err := heir.PubSubChannels(ctx, "redislock:grant:*").Result()
		return err == nil && len(channels) == len(managers)
	})
	work.goesOn(1000)
	require.NoError(t, holder.Unlock())
	order.RequireInOrder()
	work.end()
}

// After SENTINEL FAILOVER the old master lives on as a master for some seconds, and nothing fails. Managers whose
// callers only wait follow their clients all the same, long before their routine probe.
func TestSentinelFailoverWhileAllWait(t *testing.T) {
	harness.Parallel(t)
	for name, connect := range map[string]func(*redis.FailoverOptions) redis.UniversalClient{
		"plain": func(o *redis.FailoverOptions) redis.UniversalClient { return redis.NewFailoverClient(o) },
		"wrapped": func(o *redis.FailoverOptions) redis.UniversalClient {
			return harness.MeteredClient{UniversalClient: redis.NewFailoverClient(o)}
		},
		"cluster": func(o *redis.FailoverOptions) redis.UniversalClient { return redis.NewFailoverClusterClient(o) },
	} {
		t.Run(name, func(t *testing.T) {
			// The routine probe is late each time; a busy machine is not.
			for attempt := 1; timeToFollowSentinel(t, connect) > 3*time.Second; attempt++ {
				require.Less(t, attempt, 4, "the manager waits for its routine probe")
			}
		})
	}
}

// timeToFollowSentinel returns how long after its client a manager with one waiter listens to the new master.
func timeToFollowSentinel(t *testing.T, connect func(*redis.FailoverOptions) redis.UniversalClient) time.Duration {
	s := redistest.StartSentinels(t, 1, 1)
	admin, client := s.Client(nil), connect(&redis.FailoverOptions{MasterName: s.Name, SentinelAddrs: s.Addrs()})
	t.Cleanup(func() { client.Close() })
	require.NoError(t, admin.Set(ctx, "key", "another's", time.Hour).Err())
	l := harness.NewManager(t, client).Lock(ctx, "key", time.Hour)
	harness.AwaitWaiters(t, admin, "key", 1)
	require.NoError(t, harness.WaitForReplicas(admin, 1))
	// The tests' Sentinels are in a hurry, and would demote the old master at once.
	require.NoError(t, s.Node(s.Master).Do(ctx, "acl", "setuser", "default", "-slaveof", "-replicaof").Err())

	sentinel, heir := s.Node(s.Sentinels.Sentinels[0]), s.Node(s.Replicas[0])
	harness.Eventually(t, "Sentinel begins", func() bool { return sentinel.Do(ctx, "sentinel", "failover", s.Name).Err() == nil })
	harness.Eventually(t, "clients have left the old master", func() bool {
		info, err := admin.ClientInfo(ctx).Result()
		return err == nil && info.LAddr == s.Replicas[0].Addr
	})
	if c, ok := client.(*redis.ClusterClient); ok {
		harness.Eventually(t, "the cluster client names the heir", func() bool {
			c.ReloadState(ctx) // go-redis drops the news of a switch that comes while it reloads
			master, err := c.MasterForKey(ctx, "key")
			return err == nil && strings.HasSuffix(s.Replicas[0].Addr, master.Options().Addr) // it may drop the host
		})
	}
	moved := time.Now()
	harness.Eventually(t, "the manager listens to the heir", func() bool {
		const grants = protocol.GrantChannel + "*"
		return len(heir.PubSubChannels(ctx, grants).Val())+len(heir.PubSubShardChannels(ctx, grants).Val()) > 0
	})
	took := time.Since(moved)
	require.NoError(t, l.Unlock())
	return took
}

// The log names the server whose configuration was changed, also if the client has no address.
func TestSentinelsMasterIsNamedInTheLog(t *testing.T) {
	harness.Parallel(t)
	s := redistest.StartSentinels(t, 0, 1)
	for _, client := range []redis.UniversalClient{s.Client(nil), harness.MeteredClient{UniversalClient: s.Client(nil)}} {
		require.NoError(t, client.ConfigSet(ctx, "notify-keyspace-events", "").Err())
		var log harness.LogBuffer
		harness.NewManager(t, client, redislock.WithLogger(log.Logger()), redislock.WithKeyspaceEvents(redislock.KeyspaceRequired))
		require.Contains(t, log.String(), "server="+s.Master.Addr)
	}
}

// A lock that all replicas have confirmed outlasts the master.
func TestSentinelFailoverKeepsReplicatedLocks(t *testing.T) {
	harness.Parallel(t)
	s := redistest.StartSentinels(t, 2, 3)
	m := harness.NewManager(t, s.Client(nil), redislock.WithReplicas(2, slowReplica))
	other := harness.NewManager(t, s.Client(nil))
	locks := make([]*redislock.Lock, 50)
	for i := range locks {
		locks[i] = harness.Acquire(t, m, "key"+strconv.Itoa(i), time.Minute)
	}
	heir := failOver(t, s)
	for _, l := range locks {
		value, err := heir.Get(ctx, l.Key()).Result()
		require.NoError(t, err)
		require.Equal(t, l.Value(), value)
		_, err = other.TryLock(ctx, l.Key(), time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NoError(t, l.Unlock())
	}
}

// A lock that no replica got is forgotten: another gets it, with a higher token,
// and the holder is told.
func TestSentinelFailoverLosesUnreplicatedLocks(t *testing.T) {
	harness.Parallel(t)
	s := redistest.StartSentinels(t, 2, 3)
	m, other := harness.NewManager(t, s.Client(nil)), harness.NewManager(t, s.Client(nil))
	harness.Serve(t, m.Lock(ctx, "key", time.Minute))
	require.NoError(t, harness.WaitForReplicas(s.Client(nil), 2))
	for _, replica := range s.Replicas {
		require.NoError(t, replica.Freeze())
	}
	// What is under way to them would reach them all the same.
	require.NoError(t, s.Node(s.Master).Do(ctx, "client", "kill", "type", "replica").Err())
	l := harness.Acquire(t, m, "key", 30*time.Second, redislock.WithAutoRenew(time.Hour))
	s.Master.Kill()
	for _, replica := range s.Replicas {
		require.NoError(t, replica.Thaw())
	}
	// A call that finds nobody there fails after seconds, which the failover may take.
	var second *redislock.Lock
	harness.Eventually(t, "another has the lock", func() bool {
		second = other.Lock(ctx, "key", time.Minute)
		return second.Wait().OK()
	})
	require.Greater(t, second.Token(), l.Token())
	select {
	case <-l.Done():
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
	case <-time.After(harness.Patience): // it was to be renewed before
		t.Fatal("the holder was not told")
	}
	require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
	require.NoError(t, second.Unlock())
}
