package guard

import (
	"context"
	"log/slog"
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

// shortTTL is the guard of the tests on real servers.
const shortTTL = time.Second

// guarded returns a manager whose first wait is over.
func guarded(t *testing.T, client redis.UniversalClient, opts ...redislock.Option) *redislock.LockManager {
	m := harness.NewManager(t, client, append(opts, redislock.WithRestartGuard(shortTTL), redislock.WithLogger(slog.New(slog.DiscardHandler)))...)
	_ = harness.Acquire(t, m, "key", shortTTL).Unlock() // a busy machine may have let it expire
	return m
}

// requireWaitsAfter checks that a key is granted no sooner than shortTTL after Redis has begun to forget.
func requireWaitsAfter(t *testing.T, m *redislock.LockManager, forget func()) {
	t.Helper()
	began := time.Now()
	forget()
	var l *redislock.Lock
	harness.Eventually(t, "the lock is granted", func() bool { // the call fails while Redis is away
		l = m.Lock(ctx, "key", shortTTL)
		return l.Wait().Err == nil
	})
	require.Greater(t, time.Since(began), shortTTL)
	_ = l.Unlock()
}

// requireNewHistory is for events that take long themselves: it checks that the marker is replaced, and waited for.
func requireNewHistory(t *testing.T, m *redislock.LockManager, client redis.UniversalClient, marker string, event func()) {
	t.Helper()
	before := client.Get(ctx, marker).Val()
	require.NotEmpty(t, before)
	requireWaitsAfter(t, m, event)
	after, err := client.Get(ctx, marker).Result()
	require.NoError(t, err)
	require.NotEqual(t, before, after)
}

func TestRestartOrFlushOfARealServerStartsTheGuardPause(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	for name, forget := range map[string]func(*redistest.Server, *redis.Client){
		"empty":    func(s *redistest.Server, _ *redis.Client) { s.Kill(); s.Run() },
		"snapshot": func(s *redistest.Server, c *redis.Client) { c.Save(ctx); s.Kill(); s.Run() },
		"FLUSHALL": func(_ *redistest.Server, c *redis.Client) { c.FlushAll(ctx) },
		"FLUSHDB":  func(_ *redistest.Server, c *redis.Client) { c.FlushDB(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t)
			admin := server.Client(nil)
			requireNewHistory(t, guarded(t, server.Client(nil)), admin, protocol.HistoryKey, func() { forget(server, admin) })
		})
	}
}

func TestFailoverAndFailBackEachStartTheGuardPause(t *testing.T) {
	harness.Parallel(t)
	harness.SkipIfShort(t)
	a := redistest.Start(t, "--repl-diskless-sync-delay", "0")
	b := harness.StartReplica(t, a)
	address := harness.NewAddress(a.Addr)
	m := guarded(t, address.Client(t))
	for i, move := range [][2]*redistest.Server{{a, b}, {b, a}, {a, b}} {
		from, to := move[0], move[1]
		if i == 2 { // the replica has restarted from its snapshot
			require.NoError(t, to.Client(nil).Save(ctx).Err())
			to.Kill()
			to.Run()
		}
		master, replica := from.Client(nil), to.Client(nil)
		harness.Eventually(t, "the replica is online", func() bool {
			return strings.Contains(replica.Info(ctx, "replication").Val(), "master_link_status:up") &&
				strings.Contains(master.Info(ctx, "replication").Val(), "state=online")
		})
		requireNewHistory(t, m, address.Client(t), protocol.HistoryKey, func() {
			harness.HandOverTo(t, from, to)
			address.LeadsTo.Store(&to.Addr)
		})
	}
}

func TestSentinelFailoverStartsTheGuardPause(t *testing.T) {
	harness.Parallel(t)
	harness.SkipIfShort(t)
	s := redistest.StartSentinels(t, 1, 3)
	plain, routing := s.Client(nil), redis.NewFailoverClusterClient(&redis.FailoverOptions{MasterName: s.Name, SentinelAddrs: s.Addrs()})
	t.Cleanup(func() { routing.Close() })
	guarded(t, routing)
	require.Equal(t, []string{protocol.HistoryKey}, plain.Keys(ctx, protocol.HistoryKey+"*").Val(), "no slot moves here")
	m := guarded(t, plain)
	require.NoError(t, harness.WaitForReplicas(plain, 1))
	requireNewHistory(t, m, plain, protocol.HistoryKey, s.Master.Kill)
}

// The first batch of a cluster's manager has no check, because the key's master is still unknown.
func TestFirstTryInAClusterReportsTheGuardPause(t *testing.T) {
	harness.Parallel(t)
	harness.SkipIfShort(t)
	c := redistest.StartCluster(t, 1, 0)
	admin := c.Client(nil)
	require.NoError(t, admin.Set(ctx, "key", "a caller that is held back", time.Hour).Err())
	require.NoError(t, admin.Set(ctx, protocol.SweepKey, "another manager", 0).Err()) // saves the time of a sweep
	for _, opts := range [][]redislock.Option{nil, {redislock.WithPolling(time.Second)}} {
		opts = append(opts, redislock.WithRestartGuard(time.Hour), redislock.WithLogger(slog.New(slog.DiscardHandler)))
		m := harness.NewManager(t, c.Client(nil), opts...)
		_, err := m.TryDo(ctx, "key", time.Minute, func(context.Context) error { return nil })
		requireGuardError(t, err)
		require.NoError(t, m.Close())
	}
}

func TestClusterHasAGuardMarkerForEachSlot(t *testing.T) {
	harness.Parallel(t)
	harness.SkipIfShort(t)
	c := redistest.StartCluster(t, 2, 0)
	client := c.Client(nil)
	marker := func(key string) string {
		return protocol.HistoryKey + ":{" + protocol.SlotTag(protocol.SlotOf(key)) + "}"
	}

	flush := func() {
		require.NoError(t, client.ForEachMaster(ctx, func(ctx context.Context, node *redis.Client) error { return node.FlushAll(ctx).Err() }))
	}

	brief := func() *redislock.LockManager {
		m := harness.NewManager(t, client, redislock.WithRestartGuard(time.Minute), redislock.WithLogger(slog.New(slog.DiscardHandler)))
		_, err := m.TryDo(ctx, "key", time.Minute, func(context.Context) error { return nil })
		requireGuardError(t, err) // nil would say that somebody else does the work
		return m
	}

	// A process that ends with the error of its try has swept, as far as it got within a second, and never with many requests.
	harness.Eventually(t, "the try waits for the sweep", func() bool {
		flush()
		m := brief()
		defer m.Close()
		require.Less(t, m.Stats().Requests, 300)
		return client.DBSize(ctx).Val() > 1000
	})

	// Another manager's sweep may have passed these slots before they were lost, so this one looks again afterwards.
	flush()
	require.NoError(t, client.Set(ctx, protocol.SweepKey, "another manager", 0).Err())
	loser, neighbor := brief(), protocol.SlotTag(protocol.SlotOf("key")^1)
	harness.Eventually(t, "another slot is checked", func() bool { return client.Exists(ctx, marker(neighbor)).Val() == 1 })
	require.NoError(t, loser.Close())

	// The sweep starts all markers, so that the first use of a slot need not wait.
	// It leaves slots out if a master stalls, as one does on a busy machine. Then it is played again.
	var m *redislock.LockManager
	harness.Eventually(t, "one sweep starts all markers", func() bool {
		if m != nil {
			require.NoError(t, m.Close())
		}
		flush()
		m = guarded(t, client)
		harness.Eventually(t, "the sweep has begun", func() bool { return client.DBSize(ctx).Val() > 2 })
		harness.Eventually(t, "the sweep has ended", func() bool { return m.Stats().Requests == 0 })
		var markers atomic.Int64
		require.NoError(t, client.ForEachMaster(ctx, func(ctx context.Context, node *redis.Client) error {
			keys, err := node.Keys(ctx, protocol.HistoryKey+"*").Result()
			markers.Add(int64(len(keys)))
			return err
		}))
		return markers.Load() == protocol.Slots
	})
	time.Sleep(shortTTL + 2*time.Millisecond)
	before := client.Get(ctx, marker("unused")).Val()
	l := harness.Acquire(t, m, "unused", shortTTL)
	require.Equal(t, before, client.Get(ctx, marker("unused")).Val())
	_ = l.Unlock()

	slot := int(protocol.SlotOf("key"))
	requireNewHistory(t, m, client, marker("key"), func() { require.NoError(t, c.Move(slot, harness.OtherMaster(t, c, slot))) })
	require.Equal(t, before, client.Get(ctx, marker("unused")).Val(), "only the slot that has moved waits")
}

func TestGuardGrantsNothingOnAnUnsupportedServer(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	const noHistory, notOneServer = "give the user +info", "not to a proxy or a sharded endpoint"
	imitating := func(change harness.Imitation) func(*testing.T) *redis.Client {
		return func(t *testing.T) *redis.Client { return redistest.Start(t).Client(change.On) }
	}
	for name, c := range map[string]struct {
		client func(*testing.T) *redis.Client
		remedy string
	}{
		"no right to INFO": {func(t *testing.T) *redis.Client {
			return harness.ACLClient(t, redistest.Start(t), []string{"~*", "allchannels", "+@all", "-info"})
		}, noHistory},
		"INFO renamed": {func(t *testing.T) *redis.Client {
			return redistest.Start(t, "--rename-command", "INFO", "").Client(nil)
		}, noHistory},
		"proxy":            {imitating(harness.Without("info", "hello")), notOneServer},
		"sharded endpoint": {func(t *testing.T) *redis.Client { return harness.BeforeShards(t)() }, notOneServer},
	} {
		t.Run(name, func(t *testing.T) {
			var log harness.LogBuffer
			client := c.client(t)
			m := harness.NewManager(t, client, redislock.WithRestartGuard(time.Minute), redislock.WithLogger(log.Logger()))
			_, err := m.Acquire(ctx, "key", time.Minute)
			require.ErrorContains(t, err, c.remedy)
			require.NotErrorIs(t, err, redislock.ErrNotAcquired, "it is no busy key")
			harness.Eventually(t, "the key is released", func() bool { return client.Exists(ctx, "key").Val() == 0 })
		})
	}
}

// That client has the type of a cluster's, but one master, and so one pause.
func TestGuardPauseWithSentinelsRoutingClient(t *testing.T) {
	harness.Parallel(t)
	harness.SkipIfShort(t)
	s := redistest.StartSentinels(t, 1, 1)
	routing := redis.NewFailoverClusterClient(&redis.FailoverOptions{MasterName: s.Name, SentinelAddrs: s.Addrs()})
	t.Cleanup(func() { routing.Close() })
	m := harness.NewManager(t, routing, redislock.WithRestartGuard(time.Hour), redislock.WithLogger(slog.New(slog.DiscardHandler)))
	_, err := m.TryLock(ctx, "key", time.Minute)
	requireGuardError(t, err)
	left, err := m.GuardPause(ctx)
	require.NoError(t, err)
	require.Greater(t, left, 30*time.Minute)
}
