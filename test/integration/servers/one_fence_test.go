package servers

import (
	"context"
	"fmt"
	"net"
	"strconv"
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

// This file tests that tokens rise whichever way each manager has reached the server.

// requireRising lets the managers take a free key in turn.
func requireRising(t *testing.T, key string, managers ...*redislock.LockManager) (last int64) {
	t.Helper()
	for i := range 60 {
		l := harness.Acquire(t, managers[i%len(managers)], key, time.Minute)
		require.Greater(t, l.Token(), last, "turn %d", i)
		last = l.Token()
		require.NoError(t, l.Unlock())
	}
	return last
}

func TestShardedEndpointUsesOneTokenCounterWhateverTheFirstKey(t *testing.T) {
	harness.Parallel(t)
	connect := harness.BeforeShards(t)
	unlucky := harness.NewManager(t, connect())
	require.NoError(t, harness.Acquire(t, unlucky, "{"+protocol.FenceKey+"}key", time.Minute).Unlock())
	requireRising(t, "key", harness.NewManager(t, connect()), unlucky)
}

func TestShardedEndpointAllowsCloseDuringTheFirstCall(t *testing.T) {
	harness.Parallel(t)
	client := harness.BeforeShards(t)()
	var m *redislock.LockManager
	closed := make(chan error, 1)
	client.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		if harness.IsAcquire(cmds[0]) {
			go func() { closed <- m.Close() }()
			harness.Eventually(t, "the call has failed", func() bool { return m.Stats().Waiting == 0 })
		}
		return next(ctx, cmds)
	}))
	m = harness.NewManager(t, client)
	m.Lock(ctx, "key", time.Minute)
	require.NoError(t, harness.Receive(t, closed))
}

// The endpoint is imitated: from some moment on it refuses scripts with keys in different slots.
func TestEndpointThatBecomesShardedKeepsOrderAndTokens(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	var sharded atomic.Bool
	open := func() *redislock.LockManager {
		return harness.NewManager(t, server.Client(harness.Imitation(func(command []string) []string {
			if command[0] == "eval" && sharded.Load() {
				n, _ := strconv.Atoi(command[2])
				for _, key := range command[3 : 3+n] {
					if protocol.SlotOf(key) != protocol.SlotOf(command[3]) {
						return harness.Answering("CROSSSLOT Keys in request don't hash to the same slot")
					}
				}
			}
			return command
		}).On), redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
	}
	quiet, waits := open(), open()
	requireRising(t, "free", quiet)
	holder := harness.Acquire(t, open(), "key", time.Hour)
	early := waits.Lock(ctx, "key", time.Hour)
	harness.AwaitWaiters(t, server.Client(nil), "key", 1)

	sharded.Store(true)
	inside.Of(waits).Recheck("key")
	channel := protocol.GrantChannel + protocol.SlotTag(protocol.SlotOf("key")) + ":" + inside.Of(waits).ID()
	admin := server.Client(nil)
	harness.Eventually(t, "the waiter listens in its slot", func() bool { return admin.PubSubNumSub(ctx, channel).Val()[channel] == 1 })
	late := open().Lock(ctx, "key", time.Hour)
	harness.AwaitWaiters(t, admin, "key", 2)
	require.NoError(t, holder.Unlock())
	harness.RequireServedInOrder(t, []*redislock.Lock{early, late})

	time.Sleep(10 * time.Millisecond) // for which claims rely on the last raise of the fence
	requireRising(t, "free", open(), quiet)
}

// The servers are imitated by their answers to INFO and HELLO.
func TestSetNXFastPathRequiresOrderedPipelines(t *testing.T) {
	harness.Parallel(t)
	saying := func(text string) []string { return []string{"echo", text} }
	forbidden := harness.Answering("NOPERM this user has no permissions to run the 'info' command")
	server := redistest.Start(t)
	for name, c := range map[string]struct {
		info, hello []string
		claims      bool
	}{
		"Redis":                  {claims: true},
		"Redis without INFO":     {info: forbidden, hello: saying("server redis role master"), claims: true},
		"Dragonfly":              {info: saying("redis_version:7.4.0\r\ndragonfly_version:df-v1.40.1\r\n")},
		"Dragonfly without INFO": {info: forbidden, hello: saying("server redis dragonfly_version df-v1.40.1 role master")},
		"a proxy":                {info: saying("# Proxy\r\nVersion:1.0\r\n")},
		"a proxy without INFO":   {info: harness.Answering("ERR unknown command 'info'")},
	} {
		var claims, questions atomic.Int32
		requireRising(t, name, harness.NewManager(t, server.Client(harness.Imitation(func(command []string) []string {
			switch {
			case command[0] == "incrby":
				claims.Add(1)
			case command[0] == "info" && questions.Add(1) > 0 && c.info != nil:
				return c.info
			case command[0] == "hello" && len(command) == 1:
				return c.hello
			}
			return command
		}).On)))
		require.Equal(t, c.claims, claims.Load() > 0, name)
		require.Equal(t, int32(1), questions.Load(), name)
	}
}

// HELLO needs no right.
func TestSetNXFastPathNeedsNoINFOPermission(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	requireRising(t, "key", harness.NewManager(t, harness.ACLClient(t, server, []string{"~*", "&*", "+@all", "-info"})))
	admin := server.Client(nil)
	require.Contains(t, admin.Info(ctx, "commandstats").Val(), "cmdstat_incrby:")
	require.Empty(t, admin.ACLLog(ctx, 10).Val())
}

func TestSentinelClusterAndPlainClientsShareTokens(t *testing.T) {
	harness.Parallel(t)
	s := redistest.StartPatientSentinels(t, 1, 1)
	asCluster := func(log *harness.LogBuffer) *redislock.LockManager {
		client := redis.NewFailoverClusterClient(&redis.FailoverOptions{MasterName: s.Name, SentinelAddrs: s.Addrs()})
		t.Cleanup(func() { _ = client.Close() })
		return harness.NewManager(t, client, redislock.WithLogger(log.Logger()))
	}
	var plainLog, clusterLog harness.LogBuffer
	const remedy = "use NewFailoverClient in all programs"
	first, admin := asCluster(&clusterLog), s.Node(s.Master)
	last := requireRising(t, "key", first, asCluster(&clusterLog))
	ofSlot, _, _ := protocol.SharedNames(protocol.SlotTag(protocol.SlotOf("key")))
	require.Equal(t, fmt.Sprint(last), admin.Get(ctx, ofSlot).Val(), "earlier releases draw from this one")
	require.NotContains(t, clusterLog.String(), remedy)

	plain := harness.NewManager(t, s.Client(nil), redislock.WithLogger(plainLog.Logger()))
	requireRising(t, "key", plain, first)

	// Tokens that are drawn in advance count too.
	holder := harness.Acquire(t, first, "key", time.Minute)
	linger := protocol.Linger{Keys: protocol.NewKeyArgs("key", "key", ofSlot, protocol.FenceKey).All(), Value: holder.Value(), TTL: 60000, Tokens: 100}
	var drawn int64
	harness.Eventually(t, "the fences are not too far ahead of the clock", func() bool {
		drawn, _ = admin.Do(ctx, linger.Append(nil, new(protocol.Loaded))...).Int64()
		return drawn > 0
	})
	require.GreaterOrEqual(t, drawn, holder.Token()+100)
	require.Equal(t, []any{fmt.Sprint(drawn), fmt.Sprint(drawn)}, admin.MGet(ctx, ofSlot, protocol.FenceKey).Val())
	require.NoError(t, holder.Unlock())

	harness.Eventually(t, "both kinds name the remedy", func() bool {
		for _, pair := range [][2]*redislock.LockManager{{first, plain}, {plain, first}} {
			l := harness.Acquire(t, pair[0], "key", time.Minute)
			next := pair[1].Lock(ctx, "key", time.Minute)
			harness.AwaitWaiters(t, admin, "key", 1)
			require.NoError(t, l.Unlock())
			require.NoError(t, harness.Soon(t, next).Err)
			require.Greater(t, next.Token(), l.Token())
			require.NoError(t, next.Unlock())
		}
		return strings.Contains(plainLog.String(), remedy) && strings.Contains(clusterLog.String(), remedy)
	})
}

// Redis 6.0 is imitated by a ZRANGE without BYSCORE, and a proxy by a SCAN without TYPE.
func TestReadersAreListedWithoutNewerCommandOptions(t *testing.T) {
	harness.Parallel(t)
	m := harness.NewManager(t, redistest.Start(t).Client(harness.Imitation(func(command []string) []string {
		switch {
		case command[0] == "eval":
			command[1] = strings.ReplaceAll(command[1], "'BYSCORE'", "'NO SUCH OPTION'")
		case command[0] == "scan" && command[len(command)-2] == "type":
			return harness.Answering("ERR argument length error")
		}
		return command
	}).On))
	l := harness.AcquireRead(t, m, "key", time.Minute)
	var holders []redislock.Party
	for info, err := range m.Locks(ctx, "*") {
		require.NoError(t, err)
		holders = append(holders, info.Holders...)
	}
	require.Len(t, holders, 1)
	require.Equal(t, harness.ManagerID(l), holders[0].ID)
}

// twemproxy is imitated by a server that hangs up on the first command.
func TestServerThatDisconnectsIsDiagnosed(t *testing.T) {
	harness.Parallel(t)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_, _ = conn.Read(make([]byte, 4096))
			_ = conn.Close()
		}
	}()
	client := redis.NewClient(&redis.Options{Addr: listener.Addr().String()})
	defer client.Close()
	m, err := redislock.NewLockManager(client)
	require.NoError(t, err)
	defer m.Close()
	_, err = m.TryLock(ctx, "key", time.Minute)
	require.ErrorContains(t, err, "a proxy that does not know HELLO")
}
