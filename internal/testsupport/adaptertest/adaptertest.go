// Package adaptertest has the suite that judges every adapter that locks, [RequireContract], and gives the adapters' other
// tests their lock managers and servers.
package adaptertest

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/redislocktest"
)

// Manager returns a manager that is closed with the test.
func Manager(t testing.TB, client redis.UniversalClient, opts ...redislock.Option) *redislock.LockManager {
	t.Helper()
	manager, err := redislock.NewLockManager(client, opts...)
	return closedWith(t, manager, err)
}

func closedWith(t testing.TB, manager *redislock.LockManager, err error) *redislock.LockManager {
	t.Helper()
	must(t, err)
	t.Cleanup(func() { _ = manager.Close() })
	return manager
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// WrongPassword starts a server, and returns a client whose password it refuses until accept is called.
func WrongPassword(t testing.TB) (client *redis.Client, accept func()) {
	t.Helper()
	server := redistest.Start(t, "--requirepass", "right")
	admin := server.Client(func(o *redis.Options) { o.Password = "right" })
	return server.Client(func(o *redis.Options) { o.Password = "wrong" }), func() {
		t.Helper()
		if err := admin.ConfigSet(context.Background(), "requirepass", "wrong").Err(); err != nil {
			t.Fatal(err)
		}
	}
}

// Durable starts a server that has its keys again after Kill and Run.
func Durable(t testing.TB) *redistest.Server {
	t.Helper()
	return redistest.Start(t, "--appendonly", "yes", "--appendfsync", "always")
}

// An Instances returns the manager of one more instance of a service.
type Instances func(opts ...redislock.Option) *redislock.LockManager

// OnEachTopology runs test in parallel on a quorum, on a cluster, and on one server whose user has only the basic
// rights of docs/redis.md.
func OnEachTopology(t *testing.T, test func(t *testing.T, another Instances)) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) Instances{"quorum": quorum, "cluster": cluster, "basic rights": restricted} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, start(t))
		})
	}
}

func quorum(t *testing.T) Instances {
	servers := []*redistest.Server{redistest.Start(t), redistest.Start(t), redistest.Start(t)}
	return func(opts ...redislock.Option) *redislock.LockManager {
		var clients []redis.UniversalClient
		for _, server := range servers {
			clients = append(clients, server.Client(nil))
		}
		manager, err := redislock.NewQuorumManager(clients, opts...)
		return closedWith(t, manager, err)
	}
}

func cluster(t *testing.T) Instances {
	nodes := redistest.StartCluster(t, 3, 0)
	return func(opts ...redislock.Option) *redislock.LockManager { return Manager(t, nodes.Client(nil), opts...) }
}

func restricted(t *testing.T) Instances {
	server := redistest.Start(t)
	err := server.Client(nil).Do(t.Context(), "acl", "setuser", "locker", "on", ">secret", "resetchannels", "~*", "&redislock:*", "&__keyspace@*",
		"+set", "+get", "+mget", "+incr", "+incrby", "+del", "+exists", "+pexpire", "+pttl", "+time", "+zadd", "+zpopmin", "+zrange", "+zrank",
		"+zrem", "+zremrangebyrank", "+zscore", "+eval", "+evalsha", "+publish", "+pubsub|numsub", "+subscribe", "+unsubscribe", "+ping").Err()
	if err != nil {
		t.Fatal(err)
	}
	return func(opts ...redislock.Option) *redislock.LockManager {
		return Manager(t, server.Client(func(o *redis.Options) { o.Username, o.Password = "locker", "secret" }), opts...)
	}
}

// MemoryNodes returns the clients of three in-memory nodes, for a quorum.
func MemoryNodes(t testing.TB) (clients []redis.UniversalClient) {
	t.Helper()
	for _, name := range []string{"a", "b", "c"} {
		client := redislocktest.New(t).Client()
		client.Options().Addr = name + ".test:1" // never dialed; a quorum refuses equal addresses
		clients = append(clients, client)
	}
	return clients
}

// SplitQuorum returns a manager on three in-memory nodes, of which two have each of the keys under different values.
// Nobody holds such a key, and nobody can win it.
func SplitQuorum(t testing.TB, keys ...string) *redislock.LockManager {
	t.Helper()
	clients := MemoryNodes(t)
	for _, key := range keys {
		for i, value := range []string{"one", "another"} {
			if err := clients[i].Set(t.Context(), key, value, 0).Err(); err != nil {
				t.Fatal(err)
			}
		}
	}
	manager, err := redislock.NewQuorumManager(clients)
	return closedWith(t, manager, err)
}

// RequireNothingKept ends an adapter's hold on a key in each way: by a release, a loss and an outage, and with a lock
// that was refused. It fails the test unless remembered returns 0 afterwards. It must run in a synctest bubble.
func RequireNothingKept(t *testing.T, locks *redislocktest.Manager, key string, lock func() (unlock func(), err error), remembered func() int) {
	t.Helper()
	for name, meanwhile := range map[string]func(){"release": func() {}, "loss": func() { locks.Lose(key) }, "outage": locks.Down} {
		unlock, err := lock()
		if err != nil || remembered() != 1 {
			t.Fatalf("before the %s, %d keys are remembered: %v", name, remembered(), err)
		}
		meanwhile()
		time.Sleep(time.Minute)
		if unlock(); remembered() != 0 {
			t.Errorf("after the %s, the key is remembered", name)
		}
		locks.Up()
		time.Sleep(time.Minute)
	}
	locks.Hold(key, time.Hour)
	if _, err := lock(); err == nil || remembered() != 0 {
		t.Errorf("after a refusal, %d keys are remembered: %v", remembered(), err)
	}
}
