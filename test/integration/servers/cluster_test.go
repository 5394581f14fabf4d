package servers

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// slotOf asks the cluster.
func slotOf(t *testing.T, client redis.UniversalClient, key string) int {
	t.Helper()
	slot, err := client.ClusterKeySlot(ctx, key).Result()
	require.NoError(t, err)
	return int(slot)
}

// listeners returns how many managers would hear of a grant in the slot on this
// server, by the names of its sharded channels.
func listeners(t *testing.T, c *redistest.Cluster, client redis.UniversalClient, server *redisserver.Server, slot int) (n int) {
	t.Helper()
	node := c.Node(server)
	defer node.Close()
	channels, err := node.PubSubShardChannels(ctx, "redislock:grant:*").Result()
	require.NoError(t, err)
	for _, channel := range channels {
		if slotOf(t, client, channel) == slot {
			n++
		}
	}
	return n
}

// kill -9 of a master under load: its replica takes over, and all go on.
func TestClusterMasterKilled(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 1)
	client := c.Client(nil)
	work := newLoad(t)
	work.forgets = true
	var managers [3]*redislock.LockManager
	for i := range managers {
		managers[i] = harness.NewManager(t, c.Client(nil))
		for j := range 12 {
			work.run(managers[i], "key"+strconv.Itoa(j%6), 3*time.Second)
		}
	}
	slot := slotOf(t, client, "key0")
	victim := harness.SlotOwner(t, c, slot)
	// Those who wait for a key on the victim wait on, and in their order if their
	// holder is still there.
	key := "{key0}line"
	holder := harness.Acquire(t, managers[0], key, time.Minute)
	order := &harness.Turns{T: t}
	for i := range 12 {
		order.Add(i, managers[i%3].Lock(ctx, key, time.Minute))
		harness.AwaitWaiters(t, client, key, i+1)
	}
	require.NoError(t, replicated(c.Node(victim)))

	work.goesOn(1000)
	victim.Kill()
	var heir *redisserver.Server
	harness.Eventually(t, "the replica takes over", func() bool {
		owner, err := c.Owner(slot)
		heir = owner
		return err == nil && owner != victim
	})
	harness.Eventually(t, "all listen at the heir", func() bool {
		return listeners(t, c, client, heir, slot) == len(managers)
	})
	work.goesOn(1000)
	require.NoError(t, holder.Unlock())
	order.RequireInOrder()
	work.mu.Lock()
	keys := len(work.tokens)
	work.mu.Unlock()
	require.Equal(t, 6, keys)
	work.end()
}

// replicated waits until a replica has all that the server has.
func replicated(server *redis.Client) error {
	return server.Conn().Process(ctx, redis.NewCmd(ctx, "wait", 1, 5000))
}

// One connection for subscriptions to each master, however many keys, and one for notices in all.
func TestClusterConnectionsAreBounded(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	client := c.Client(nil)
	m := harness.NewManager(t, c.Client(nil))
	const n = 200
	var holders, waiting [n]*redislock.Lock
	for i := range n {
		holders[i] = harness.Acquire(t, m, "key"+strconv.Itoa(i), time.Hour)
	}
	for i := range n {
		waiting[i] = m.Lock(ctx, "key"+strconv.Itoa(i), time.Minute)
	}
	for i := range n {
		harness.AwaitWaiters(t, client, "key"+strconv.Itoa(i), 1)
	}
	lines, notices := 0, 0
	for _, server := range c.Servers {
		list, err := c.Node(server).Do(ctx, "client", "list", "type", "pubsub").Text()
		require.NoError(t, err)
		lines += strings.Count(list, "\n") - strings.Count(list, " ssub=0 ")
		notices += strings.Count(list, " ssub=0 ")
	}
	require.Equal(t, []int{3, 1}, []int{lines, notices})
	for i := range n {
		require.NoError(t, holders[i].Unlock())
		harness.Serve(t, waiting[i])
	}
	clean(t, c, client)
	harness.Eventually(t, "no channels are kept for nothing", func() bool {
		channels := 0
		for _, server := range c.Servers {
			names, err := c.Node(server).PubSubShardChannels(ctx, "*").Result()
			require.NoError(t, err)
			channels += len(names)
		}
		return channels == 0
	})
}

// A master that hangs holds up nobody but who needs it.
func TestClusterMasterHangs(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	client := c.Client(nil)
	const timeout = 20 * time.Second
	m := harness.NewManager(t, c.Client(func(o *redis.ClusterOptions) { o.ReadTimeout = timeout }))
	victim := harness.SlotOwner(t, c, slotOf(t, client, "stuck"))
	var here, elsewhere []string
	for i := 0; len(elsewhere) < 20 || len(here) < 20; i++ {
		if key := "key" + strconv.Itoa(i); harness.SlotOwner(t, c, slotOf(t, client, key)) == victim {
			here = append(here, key)
		} else {
			elsewhere = append(elsewhere, key)
		}
	}
	harness.Serve(t, m.Lock(ctx, "stuck", time.Minute)) // the topology is known
	require.NoError(t, victim.Freeze())
	defer victim.Thaw() // or Close would wait for it
	short, cancel := context.WithCancel(ctx)
	defer cancel()
	began := time.Now()
	var stuck []*redislock.Lock
	for i, key := range here[:20] {
		stuck = append(stuck, m.Lock(short, key, time.Minute))
		harness.Serve(t, m.Lock(ctx, elsewhere[i], time.Minute))
	}
	require.Less(t, time.Since(began), timeout, "a time-out was waited for")
	cancel()
	for _, l := range stuck {
		require.ErrorIs(t, harness.Soon(t, l).Err, context.Canceled)
	}
	require.NoError(t, victim.Thaw())
	harness.Serve(t, m.Lock(ctx, "stuck", time.Minute))
	clean(t, c, client)
}

// A client that does not know of the cluster is told so, and does not wait for
// what will not come.
func TestPlainClientOnAClusterNodeGetsAClearError(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	for _, server := range c.Servers {
		m, err := redislock.NewLockManager(c.Node(server))
		require.NoError(t, err)
		defer m.Close() // which may fail as well
		for i := range 10 {
			l := m.Lock(ctx, strconv.Itoa(i), time.Second)
			r := harness.Soon(t, l)
			if r.Err == nil { // this node has the slots of key and fence both
				r = harness.Soon(t, m.Lock(ctx, strconv.Itoa(i), time.Second))
				require.ErrorContains(t, l.Unlock(), "CROSSSLOT")
			}
			require.ErrorContains(t, r.Err, "Cluster")
		}
	}
}

// What travels together to a master is one call for each slot.
func TestClusterReleasesAreBatched(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	client := c.Client(nil)
	tags := []string{"0"}
	for i := 1; len(tags) < 2; i++ {
		if tag := strconv.Itoa(i); harness.SlotOwner(t, c, slotOf(t, client, tag)) == harness.SlotOwner(t, c, slotOf(t, client, tags[0])) {
			tags = append(tags, tag)
		}
	}
	var both atomic.Bool
	hooked := c.Client(nil)
	hooked.OnNewNode(func(node *redis.Client) {
		node.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			calls := 0
			for _, cmd := range cmds {
				if !strings.HasPrefix(cmd.Name(), "eval") {
					continue
				}
				if keys, ok := cmd.Args()[2].(int); ok && keys > 2 {
					calls++
				}
			}
			if calls > 1 {
				both.Store(true)
			}
			return next(ctx, cmds)
		}))
	})
	m := harness.NewManager(t, hooked)
	harness.Eventually(t, "released in company", func() bool {
		harness.AllAtOnce(t, m, 40, func(i int) string { return fmt.Sprintf("{%s}%d", tags[i%2], i) })
		return both.Load() || t.Failed()
	})
	clean(t, c, client)
}

// In a cluster the library needs these rights besides; as docs/redis.md has it.
func TestClusterMinimalACLUser(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 1)
	forCluster := documentedRules(t, "| a cluster | `")
	for _, server := range c.Servers {
		args := []any{"acl", "setuser", "locker", "reset", "on", ">secret", "+wait"}
		for _, rule := range append(harness.ACLRules, forCluster...) {
			args = append(args, rule)
		}
		require.NoError(t, c.Node(server).Do(ctx, args...).Err())
	}
	admin := c.Client(nil)
	user := func(o *redis.ClusterOptions) { o.Username, o.Password = "locker", "secret" }
	prefix := redislock.WithPrefix("app:")
	m, m2 := harness.NewManager(t, c.Client(user), prefix), harness.NewManager(t, c.Client(user), prefix,
		redislock.WithReplicas(1, slowReplica))
	slot := slotOf(t, admin, "app:key")
	for range 2 {
		holder := harness.Acquire(t, m, "key", time.Minute, redislock.WithAutoRenew(time.Hour))
		next := m2.Lock(ctx, "key", time.Minute)
		harness.AwaitWaiters(t, admin, "app:key", 1)
		again := m.Lock(ctx, "key", time.Minute)
		harness.AwaitWaiters(t, admin, "app:key", 2)
		harness.Eventually(t, "subscribed to the key", func() bool { return inside.Of(m).Watches("app:key") })
		to := harness.OtherMaster(t, c, slot)
		require.NoError(t, c.Move(slot, to))
		require.NoError(t, holder.Extend(ctx, 2*time.Minute))
		harness.Eventually(t, "both listen there", func() bool { return listeners(t, c, admin, to, slot) == 2 })
		require.NoError(t, holder.Unlock())
		harness.Serve(t, next)
		harness.Serve(t, again)
	}
	// go-redis asks other nodes about commands before such a call, and again each time if it is refused.
	_, err := m.Leader(ctx, "key")
	require.ErrorIs(t, err, redislock.ErrNoLeader)
	clean(t, c, admin)
	for _, server := range c.Servers {
		require.Empty(t, aclDenials(t, c.Node(server), "config"))
	}
}

// The right to subscribe is taken away for a while, and the subscription stays open for a waiter in another slot.
func TestClusterWaiterJoinsOnceItMaySubscribeAgain(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	setUser := func(rules ...any) {
		for _, server := range c.Servers {
			require.NoError(t, c.Node(server).Do(ctx, append([]any{"acl", "setuser", "locker"}, rules...)...).Err())
		}
	}
	setUser("on", ">secret", "allkeys", "allchannels", "+@all")
	admin := c.Client(nil)
	holders := harness.NewManager(t, c.Client(nil))
	m := harness.NewManager(t, c.Client(func(o *redis.ClusterOptions) { o.Username, o.Password = "locker", "secret" }))
	const early, late = "{b}", "{f}" // slots 3300 and 3168
	master, err := admin.MasterForKey(ctx, late)
	require.NoError(t, err)
	first, second := harness.Acquire(t, holders, early, time.Minute), harness.Acquire(t, holders, late, time.Minute)
	waiting := m.Lock(ctx, early, time.Minute)
	harness.AwaitWaiters(t, admin, early, 1)

	setUser("-subscribe", "-ssubscribe")
	refused := m.Lock(ctx, late, time.Minute)
	harness.Eventually(t, "the channel is refused", func() bool {
		return slices.ContainsFunc(master.ACLLog(ctx, 10).Val(), func(e *redis.ACLLogEntry) bool { return e.Object == "ssubscribe" })
	})
	setUser("+@all")
	harness.AwaitWaiters(t, admin, late, 1)
	require.NoError(t, first.Unlock())
	require.NoError(t, second.Unlock())
	harness.Serve(t, waiting)
	harness.Serve(t, refused)
}

// Redis before 7.0 has no sharded channels: who has to wait is told what is missing.
func TestClusterWithoutShardedChannels(t *testing.T) {
	harness.Parallel(t)
	args := []string{"--cluster-enabled", "yes"}
	if known, err := redistest.Start(t).Client(nil).Do(ctx, "command", "info", "ssubscribe").Slice(); err == nil && known[0] != nil {
		args = append(args, "--rename-command", "SSUBSCRIBE", "")
	}
	server := redistest.Start(t, args...)
	node := server.Client(nil)
	all := []any{"cluster", "addslots"}
	for slot := range 16384 {
		all = append(all, slot)
	}
	require.NoError(t, node.Do(ctx, all...).Err())
	harness.Eventually(t, "the cluster serves", func() bool { return node.Set(ctx, "other", "", time.Minute).Err() == nil })
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{server.Addr}})
	t.Cleanup(func() { client.Close() })
	m := harness.NewManager(t, client)
	holder := harness.Acquire(t, m, "key", time.Minute)
	err := harness.Soon(t, m.Lock(ctx, "key", time.Minute)).Err
	require.ErrorContains(t, err, "a cluster needs Redis 7.0 or newer")
	require.ErrorContains(t, err, "unknown command")
	require.NoError(t, holder.Unlock())
}
