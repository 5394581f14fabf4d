package suite

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// A kind is a kind of client that users have. The library promises the same with each, so
// each runs the whole suite.
type kind struct {
	name  string
	start func(t *testing.T, g *ground, on *topology) // sets connect and nodes, and build if it is a quorum
}

// TestSuiteOfClients runs the suite with every sixth kind of client, or with another share of them:
// REDISLOCK_TEST_CLIENTS=2/7 is every seventh, from the second on, and 1/1 is all.
func TestSuiteOfClients(t *testing.T) {
	harness.Parallel(t)
	first, step := 1, 6
	if share := os.Getenv("REDISLOCK_TEST_CLIENTS"); share == "" {
		harness.SkipIfShort(t)
	} else {
		_, err := fmt.Sscanf(share, "%d/%d", &first, &step)
		require.NoError(t, err)
		require.True(t, 1 <= first && first <= step, share)
	}
	g := newGround(t)
	for i, k := range kinds {
		if i%step != first-1 {
			continue
		}
		t.Run(k.name, func(t *testing.T) {
			on := &topology{name: k.name, globalOrder: true, tokens: true}
			k.start(t, g, on)
			if on.connect != nil { // else this server has none of the kind
				on.run(t)
			}
		})
	}
}

// kinds are ordered by what they run on. What may be put together in one kind is, where it
// cannot hide what the other does.
var kinds = []kind{
	// A single server.
	{"resp2", onServer(0, func(o *redis.Options) { o.Protocol = 2 })},
	{"resp2-one-connection", onServer(0, func(o *redis.Options) {
		o.Protocol, o.PoolSize, o.MaxActiveConns = 2, 1, 1
		o.PipelinePoolSize = -1
	})},
	{"pool-of-one", onServer(0, func(o *redis.Options) { o.PoolSize = 1 })},
	{"no-time-outs", onServer(0, func(o *redis.Options) { o.ReadTimeout, o.WriteTimeout = -1, -1 })},
	{"long-time-outs", onServer(0, func(o *redis.Options) {
		o.ReadTimeout, o.WriteTimeout, o.MaxRetries, o.MinIdleConns = 30*time.Second, 30*time.Second, 10, 5
	})},
	{"contexts-heeded-no-retries", onServer(0, func(o *redis.Options) { o.ContextTimeoutEnabled, o.MaxRetries = true, -1 })},
	{"short-lived-connections", onServer(0, func(o *redis.Options) {
		o.ConnMaxLifetime, o.ConnMaxIdleTime, o.MinIdleConns = 100*time.Millisecond, 50*time.Millisecond, 2
	})},
	{"small-buffers", onServer(0, func(o *redis.Options) {
		o.ReadBufferSize, o.WriteBufferSize = 16, 16
		o.PipelineReadBufferSize = 16
		o.PipelineWriteBufferSize = 16
	})},
	{"named", onServer(0, func(o *redis.Options) { o.ClientName, o.IdentitySuffix = "an-app", "with-locks" })},
	{"anonymous-fifo", onServer(0, func(o *redis.Options) {
		o.DisableIdentity, o.PoolFIFO = true, true
		o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	})},
	{"database", onServer(3, func(o *redis.Options) { o.DB = 3 })},
	{"database-by-select", onServer(3, func(o *redis.Options) {
		o.ClientName = "an-app"
		o.OnConnect = func(ctx context.Context, conn *redis.Conn) error { return conn.Select(ctx, 3).Err() }
	})},
	{"dialer", onServer(0, func(o *redis.Options) { // one that heeds nothing, as there are many
		o.Dialer = func(_ context.Context, _, addr string) (net.Conn, error) { return net.Dial("tcp", addr) }
	})},
	{"limiter", onServer(0, func(o *redis.Options) { o.Limiter = &limiter{refuses: 40} })},
	{"hooks", startHooked},
	{"wrapped", by(func(g *ground) redis.UniversalClient {
		return harness.MeteredClient{UniversalClient: newClient(g, nil)}
	})},
	{"embedded", by(func(g *ground) redis.UniversalClient { return struct{ *redis.Client }{newClient(g, nil)} })},
	{"auto-pipeliner", by(autoPipeliner)},
	{"credentials", rotating(func(o *redis.Options, r *rotation) { o.CredentialsProvider = r.next })},
	{"credentials-by-context-resp2", rotating(func(o *redis.Options, r *rotation) {
		o.Protocol = 2
		o.CredentialsProviderContext = func(context.Context) (string, string, error) {
			user, password := r.next()
			return user, password, nil
		}
	})},
	{"credentials-streamed", rotating(func(o *redis.Options, r *rotation) { o.StreamingCredentialsProvider = r })},
	{"tls", startTLS(3)},
	{"tls-resp2", startTLS(2)},
	{"tls-sentinel", onSentinelsByTLS},
	{"tls-cluster", onClusterByTLS},
	{"universal", universal(func(g *ground) *redis.UniversalOptions {
		return &redis.UniversalOptions{Addrs: []string{g.server().Addr}, DB: 2, Protocol: 2}
	})},

	// Sentinel.
	{"failover-resp2-one-connection", onSentinels(func(o *redis.FailoverOptions) {
		o.Protocol, o.PoolSize, o.MaxActiveConns = 2, 1, 1
		o.PipelinePoolSize = -1
	})},
	{"failover-database", onSentinels(func(o *redis.FailoverOptions) { o.DB, o.ReadTimeout, o.MaxRetries = 3, 30*time.Second, -1 })},
	{"failover-cluster", onSentinelsByCluster(func(*redis.FailoverOptions) {})},
	{"failover-cluster-random-database", onSentinelsByCluster(func(o *redis.FailoverOptions) { o.RouteRandomly, o.DB = true, 3 })},
	{"failover-cluster-latency-resp2", onSentinelsByCluster(func(o *redis.FailoverOptions) {
		o.RouteByLatency, o.Protocol, o.Dialer = true, 2, dialOnceMade
	})},
	{"universal-sentinel", universal(func(g *ground) *redis.UniversalOptions {
		return &redis.UniversalOptions{Addrs: g.sentinels().Addrs(), MasterName: g.sentinels().Name}
	})},

	// Cluster.
	{"cluster-resp2-one-connection", onCluster(func(o *redis.ClusterOptions) {
		o.Protocol, o.PoolSize, o.MaxActiveConns = 2, 1, 1
		o.PipelinePoolSize = -1
	})},
	{"cluster-read-only", onCluster(func(o *redis.ClusterOptions) { o.ReadOnly = true })},
	{"cluster-random", onCluster(func(o *redis.ClusterOptions) { o.RouteRandomly = true })},
	{"cluster-latency-resp2", onCluster(func(o *redis.ClusterOptions) {
		o.RouteByLatency, o.Protocol, o.Dialer = true, 2, dialOnceMade
	})},
	{"cluster-no-time-outs-no-redirects", onCluster(func(o *redis.ClusterOptions) {
		o.ReadTimeout, o.WriteTimeout, o.MaxRetries, o.MaxRedirects = -1, -1, -1, -1
	})},
	{"cluster-short-lived-connections", onCluster(func(o *redis.ClusterOptions) {
		o.ConnMaxLifetime, o.MinIdleConns, o.ReadTimeout = 100*time.Millisecond, 2, 30*time.Second
	})},
	{"cluster-hooks", startHookedCluster},
	{"cluster-embedded", onClusterAs(func(c *redis.ClusterClient) redis.UniversalClient { return struct{ *redis.ClusterClient }{c} })},
	{"universal-cluster", universal(func(g *ground) *redis.UniversalOptions {
		return &redis.UniversalOptions{Addrs: g.cluster().Addrs(), ContextTimeoutEnabled: true}
	})},
	{"cluster-database", startClusterDatabase},

	// Quorum: of clients of several kinds.
	{"quorum-mixed", startMixedQuorum},
}

// The ground is the servers that the kinds share. The first one that needs them starts them.
type ground struct {
	server    func() *redisserver.Server
	sentinels func() *redisserver.Sentinels
	cluster   func() *redisserver.Cluster // with a replica of each master
}

func newGround(t *testing.T) *ground {
	redistest.NeedServer(t)
	dir := t.TempDir()
	options := func(name string) redisserver.Options {
		own := filepath.Join(dir, name)
		require.NoError(t, os.Mkdir(own, 0o700))
		return redisserver.Options{Dir: own}
	}
	return &ground{
		server: sync.OnceValue(func() *redisserver.Server {
			server, err := redisserver.Start(options("single"))
			require.NoError(t, err)
			t.Cleanup(server.Kill)
			return server
		}),
		sentinels: sync.OnceValue(func() *redisserver.Sentinels {
			sentinels, err := redisserver.StartPatientSentinels(options("sentinels"), 1, 1)
			require.NoError(t, err)
			t.Cleanup(sentinels.Kill)
			return sentinels
		}),
		cluster: sync.OnceValue(func() *redisserver.Cluster {
			cluster, err := redisserver.StartCluster(options("cluster"), 3, 1)
			require.NoError(t, err)
			t.Cleanup(cluster.Kill)
			return cluster
		}),
	}
}

// looksBy says by which client the suite looks at what is in Redis: one of no peculiar kind.
func (on *topology) looksBy(t *testing.T, client redis.UniversalClient) {
	on.nodes = append(on.nodes, client)
	t.Cleanup(func() { client.Close() })
}

func (on *topology) connectsBy(connect func() redis.UniversalClient) {
	on.connect = func() []redis.UniversalClient { return []redis.UniversalClient{connect()} }
}

func newClient(g *ground, change func(*redis.Options)) *redis.Client {
	o := &redis.Options{Addr: g.server().Addr}
	if change != nil {
		change(o)
	}
	return redis.NewClient(o)
}

func onServer(db int, change func(*redis.Options)) func(*testing.T, *ground, *topology) {
	return func(t *testing.T, g *ground, on *topology) {
		on.connectsBy(func() redis.UniversalClient { return newClient(g, change) })
		on.looksBy(t, newClient(g, func(o *redis.Options) { o.DB = db }))
	}
}

// by is for clients of the single server that are of types of their own.
func by(connect func(g *ground) redis.UniversalClient) func(*testing.T, *ground, *topology) {
	return func(t *testing.T, g *ground, on *topology) {
		on.connectsBy(func() redis.UniversalClient { return connect(g) })
		on.looksBy(t, newClient(g, nil))
	}
}

func universal(options func(g *ground) *redis.UniversalOptions) func(*testing.T, *ground, *topology) {
	return func(t *testing.T, g *ground, on *topology) {
		on.connectsBy(func() redis.UniversalClient { return redis.NewUniversalClient(options(g)) })
		on.looksBy(t, redis.NewUniversalClient(options(g)))
	}
}

func failoverOptions(g *ground, change func(*redis.FailoverOptions)) *redis.FailoverOptions {
	o := &redis.FailoverOptions{MasterName: g.sentinels().Name, SentinelAddrs: g.sentinels().Addrs()}
	change(o)
	return o
}

func onSentinels(change func(*redis.FailoverOptions)) func(*testing.T, *ground, *topology) {
	return func(t *testing.T, g *ground, on *topology) {
		on.connectsBy(func() redis.UniversalClient { return redis.NewFailoverClient(failoverOptions(g, change)) })
		db := failoverOptions(g, change).DB
		on.looksBy(t, redis.NewFailoverClient(failoverOptions(g, func(o *redis.FailoverOptions) { o.DB = db })))
	}
}

func onSentinelsByCluster(change func(*redis.FailoverOptions)) func(*testing.T, *ground, *topology) {
	return func(t *testing.T, g *ground, on *topology) {
		on.connectsBy(func() redis.UniversalClient { return made(redis.NewFailoverClusterClient(failoverOptions(g, change))) })
		db := failoverOptions(g, change).DB
		on.looksBy(t, redis.NewFailoverClusterClient(failoverOptions(g, func(o *redis.FailoverOptions) { o.DB = db })))
	}
}

func clusterClient(g *ground, change func(*redis.ClusterOptions)) *redis.ClusterClient {
	o := &redis.ClusterOptions{Addrs: g.cluster().Addrs()}
	if change != nil {
		change(o)
	}
	return made(redis.NewClusterClient(o))
}

// With RouteByLatency, go-redis may measure how far a server is by a client that is still
// being made, which the race detector minds. So a client is done with before it dials.
var making sync.Mutex

func made(client *redis.ClusterClient) *redis.ClusterClient {
	client.OnNewNode(func(*redis.Client) {
		making.Lock()
		//lint:ignore SA2001 what was written before is seen by whoever locks it next
		making.Unlock()
	})
	return client
}

func dialOnceMade(ctx context.Context, network, addr string) (net.Conn, error) {
	making.Lock()
	//lint:ignore SA2001 see made
	making.Unlock()
	return new(net.Dialer).DialContext(ctx, network, addr)
}

func onCluster(change func(*redis.ClusterOptions)) func(*testing.T, *ground, *topology) {
	return func(t *testing.T, g *ground, on *topology) {
		on.connectsBy(func() redis.UniversalClient { return clusterClient(g, change) })
		on.looksBy(t, clusterClient(g, nil))
	}
}

func onClusterAs(as func(*redis.ClusterClient) redis.UniversalClient) func(*testing.T, *ground, *topology) {
	return func(t *testing.T, g *ground, on *topology) {
		on.connectsBy(func() redis.UniversalClient { return as(clusterClient(g, nil)) })
		on.looksBy(t, clusterClient(g, nil))
	}
}

// While a limiter refuses everything, as a circuit breaker does, calls are told what it
// says, soon; who stands in the line stays there; and a release that was refused is made
// up for when the limiter lets through again.
func TestClientCircuitBreakerOpens(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	server := redistest.Start(t)
	breaker := new(limiter)
	m := harness.NewManager(t, server.Client(func(o *redis.Options) { o.Limiter = breaker }))
	watcher := server.Client(nil)
	holder := harness.Acquire(t, m, "key", time.Minute)
	waiter := m.Lock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, watcher, "key", 1)

	breaker.open.Store(true)
	_, err := m.TryLock(ctx, "another", time.Minute)
	require.ErrorIs(t, err, errLimited)
	require.NotErrorIs(t, err, redislock.ErrNotAcquired, "it is not known to be taken")
	require.ErrorIs(t, harness.Soon(t, m.Lock(ctx, "another", time.Minute)).Err, errLimited)
	require.ErrorIs(t, holder.Extend(ctx, time.Minute), errLimited)
	require.NoError(t, holder.Err())
	require.ErrorIs(t, holder.Unlock(), errLimited)
	require.False(t, harness.IsClosed(waiter.Settled()))

	breaker.open.Store(false)
	harness.Serve(t, waiter)
	harness.RequireClean(t, watcher)
}

// What a limiter refuses was never sent: the attempt after it tells for certain what became of
// the lock.
func TestRequestThatALimiterRefusedWasNotSent(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	breaker := &limiter{refuses: 1_000}
	client := server.Client(func(o *redis.Options) { o.Limiter = breaker })
	client.AddHook(harness.Tracing(t))
	l := harness.Acquire(t, harness.NewManager(t, client), "key", time.Minute)
	require.NoError(t, server.Client(nil).Del(ctx, "key").Err())
	breaker.asked.Store(breaker.refuses - 1)
	harness.RequireFoundLost(t, l)
	require.GreaterOrEqual(t, breaker.asked.Load(), breaker.refuses+1)
}

// With MasterName and ReadOnly, go-redis's universal client is one of replicas, to which it
// sends writes as well. Nothing can be locked there, and the caller is told why.
func TestReplicaOnlyClientGetsAClearError(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	s := redistest.StartPatientSentinels(t, 1, 1)
	client := redis.NewUniversalClient(&redis.UniversalOptions{Addrs: s.Addrs(), MasterName: s.Name, ReadOnly: true})
	t.Cleanup(func() { client.Close() })
	m, err := redislock.NewLockManager(client)
	require.NoError(t, err)
	_, err = m.TryLock(ctx, "key", 3*time.Second)
	require.ErrorContains(t, err, "READONLY")
	_ = m.Close() // what was refused has left nothing
	require.Zero(t, s.Node(s.Master).Exists(ctx, "key").Val())
}

func inThree(o *redis.ClusterOptions) {
	o.OnConnect = func(ctx context.Context, conn *redis.Conn) error { return conn.Select(ctx, 3).Err() }
}

// withDatabases starts a cluster with several databases, which Valkey has from version 9
// on: of other servers it returns nil.
func withDatabases(t *testing.T) *ground {
	cluster, err := redisserver.StartCluster(redisserver.Options{Dir: t.TempDir(), Args: []string{"--cluster-databases", "16"}}, 3, 0)
	if err != nil {
		require.ErrorContains(t, err, "cluster-databases", "and not that there is no such setting")
		t.Log("this server has clusters of one database only")
		return nil
	}
	t.Cleanup(cluster.Kill)
	return &ground{cluster: func() *redisserver.Cluster { return cluster }}
}

func startClusterDatabase(t *testing.T, _ *ground, on *topology) {
	if g := withDatabases(t); g != nil {
		on.connectsBy(func() redis.UniversalClient { return clusterClient(g, inThree) })
		on.looksBy(t, clusterClient(g, inThree))
	}
}

// Where a cluster has several databases, the same key in another one is another key, and
// its events are not this one's. Where it has not, a client that selects one is refused.
func TestDatabaseOfACluster(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	g := withDatabases(t)
	if g == nil {
		m, err := redislock.NewLockManager(redistest.StartCluster(t, 3, 0).Client(inThree))
		require.NoError(t, err)
		_, err = m.TryLock(ctx, "key", time.Minute)
		require.ErrorContains(t, err, "SELECT")
		_ = m.Close() // cannot tell the cluster anything
		return
	}
	client, other := clusterClient(g, inThree), clusterClient(g, nil)
	t.Cleanup(func() { client.Close(); other.Close() })
	m := harness.NewManager(t, client, redislock.WithKeyspaceEvents(redislock.KeyspaceRequired))
	require.NoError(t, client.Set(ctx, "key", "another program's", time.Hour).Err())
	require.NoError(t, other.Set(ctx, "key", "of database 0", time.Hour).Err())
	l := m.Lock(ctx, "key", time.Minute)
	owner, err := other.MasterForKey(ctx, "key")
	require.NoError(t, err)
	harness.Eventually(t, "the key's events are heard", func() bool {
		return owner.Publish(ctx, "__keyspace@3__:key", "nothing").Val() == 1 && inside.Of(m).SawNoiseEvent("key")
	})
	require.Empty(t, owner.PubSubChannels(ctx, "__keyspace@0__:*").Val())
	require.NoError(t, client.Del(ctx, "key").Err())
	harness.Serve(t, l)
	require.Equal(t, "of database 0", other.Get(ctx, "key").Val())
}

// startMixedQuorum has each node reached by a client of another kind.
func startMixedQuorum(t *testing.T, _ *ground, on *topology) {
	on.majority, on.globalOrder, on.build = 2, false, redislock.NewQuorumManager
	var servers []*redistest.Server
	for range 3 {
		servers = append(servers, redistest.Start(t))
	}
	on.connect = func() []redis.UniversalClient {
		return []redis.UniversalClient{
			redis.NewClient(&redis.Options{Addr: servers[0].Addr, Protocol: 2, DB: 3, PoolSize: 1}),
			harness.MeteredClient{UniversalClient: redis.NewClient(&redis.Options{Addr: servers[1].Addr})},
			redis.NewUniversalClient(&redis.UniversalOptions{Addrs: []string{servers[2].Addr}, ReadTimeout: -1, MaxRetries: 10}),
		}
	}
	for i, server := range servers {
		on.looksBy(t, server.Client(func(o *redis.Options) {
			if i == 0 {
				o.DB = 3
			}
		}))
	}
}
