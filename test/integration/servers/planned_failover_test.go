package servers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// promote has a replica take the place of its master in a cluster. The servers give that
// up after 5 s, as on a machine that stands still for long: then it is asked for again.
func promote(t *testing.T, replica *redis.Client) {
	t.Helper()
	var asked time.Time
	harness.Eventually(t, "the replica is the master", func() bool {
		if time.Since(asked) > 6*time.Second {
			require.NoError(t, replica.Do(ctx, "cluster", "failover").Err())
			asked = time.Now()
		}
		values, err := replica.InfoMap(ctx, "replication").Result()
		return err == nil && values["Replication"]["role"] == "master"
	})
}

// A planned failover behind one address: the old master lives on as a replica of the
// new one, its connections stay open, and whoever is subscribed there gets what the
// new master publishes. Each lock has one holder, and each holder a token of its own;
// and nobody waits for the end of a lease. Those who wait find out by nothing but what is
// published: until that has arrived, no request of theirs, such as a probe after 10 s, comes
// through.
func TestPlannedFailoverBehindOneAddress(t *testing.T) {
	harness.Parallel(t)
	a := redistest.Start(t, "--repl-diskless-sync-delay", "0")
	b := harness.StartReplica(t, a)
	endpoint := harness.NewAddress(a.Addr)
	const waiting, ttl = 4, 5 * time.Minute
	holder := harness.Acquire(t, harness.NewManager(t, endpoint.Client(t)), "key", ttl)
	managers := make([]*redislock.LockManager, waiting)
	var requests harness.Gate
	var log harness.LogBuffer
	for i := range managers {
		client := endpoint.Client(t)
		client.AddHook(harness.PipelineHook(requests.Pass))
		managers[i] = harness.NewManager(t, client, redislock.WithLogger(log.Logger()))
	}
	var locks []*redislock.Lock
	for i := range 2 * waiting {
		locks = append(locks, managers[i%waiting].Lock(ctx, "key", ttl))
		harness.AwaitWaiters(t, a.Client(nil), "key", i+1)
	}
	for _, m := range managers {
		harness.Eventually(t, "the server has said that it hears this one", func() bool { return m.Stats().Requests == 0 })
	}
	open := requests.Shut(t)
	channels, client := a.Client(nil).PubSubChannels(ctx, "redislock:grant:*").Val(), b.Client(nil)
	require.Len(t, channels, waiting)
	harness.HandOverTo(t, a, b)
	endpoint.LeadsTo.Store(&b.Addr)
	require.NoError(t, holder.Unlock())
	for _, channel := range channels { // takes the same way as what the release has published
		require.NoError(t, client.Publish(ctx, channel, "no grant").Err())
	}
	harness.Eventually(t, "all that was published has arrived", func() bool {
		return strings.Count(log.String(), "grant message not understood") == waiting
	})
	open()

	tokens := []int64{holder.Token()}
	served := make(map[*redislock.Lock]bool)
	for range locks {
		var now *redislock.Lock
		harness.Eventually(t, "somebody holds the lock", func() bool {
			for _, l := range locks {
				if l.Token() != 0 && !served[l] {
					now = l
				}
			}
			return now != nil
		})
		require.NoError(t, now.Err())
		require.Equal(t, now.Value(), client.Get(ctx, "key").Val(), "the key is somebody else's")
		for _, l := range locks {
			require.True(t, l == now || served[l] || l.Token() == 0, "two hold it at once")
		}
		tokens = append(tokens, now.Token())
		served[now] = true
		require.NoError(t, now.Unlock())
	}
	require.IsIncreasing(t, tokens)
}

// The keys have moved to another server, which nobody has said, and the old one
// answers every ping of the subscription.
func TestSubscriptionMovesToTheServerThatGetsTheCommands(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Manager, "key", time.Hour)
		other := b.Another(t)
		waiter := other.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()

		moved := miniredis.NewMiniRedis()
		moved.ClockTTL(true)
		defer moved.Close()
		old := b.Server
		require.NoError(t, moved.Set("key", holder.Value()))
		moved.SetTTL("key", old.TTL("key"))
		queue := protocol.KeysOf("key").Queue
		members, err := old.ZMembers(queue)
		require.NoError(t, err)
		for _, member := range members {
			score, err := old.ZScore(queue, member)
			require.NoError(t, err)
			_, err = moved.ZAdd(queue, score, member)
			require.NoError(t, err)
		}
		b.MoveTo(moved)
		other.MoveTo(moved)

		require.NoError(t, holder.Unlock())
		began := time.Now()
		require.NoError(t, waiter.Wait().Err)
		require.LessOrEqual(t, time.Since(began), 15*time.Second, "long before the lease would have ended")
		synctest.Wait()
		require.Len(t, moved.PubSubChannels("redislock:grant:*"), 1, "subscribed where the keys are")
		require.NoError(t, waiter.Unlock())
	})
}

// Somebody looks on, as "redis-cli psubscribe '*'" does: that makes no dead waiter
// alive.
func TestDeadWaiterIsSkippedDespiteOtherSubscribers(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	client := server.Client(nil)
	watcher := client.PSubscribe(ctx, "*")
	defer watcher.Close()
	_, err := watcher.Receive(ctx)
	require.NoError(t, err)
	holder := harness.Acquire(t, harness.NewManager(t, client), "key", time.Minute)
	queue := protocol.KeysOf("key").Queue
	require.NoError(t, client.ZAdd(ctx, queue, redis.Z{Score: 1, Member: "a-manager-that-died:60000:1:1x1:value"}).Err())
	next := harness.NewManager(t, client).Lock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, client, "key", 2)
	require.NoError(t, holder.Unlock())
	harness.Serve(t, next)
}

// Where nobody in the line can be told, as after a failover that no manager has
// noticed, the line stays as it is, and is served as soon as one is heard.
func TestQueueWithoutSubscribersIsKept(t *testing.T) {
	harness.Parallel(t)
	harness.OnEach(t, func(t *testing.T, client *redis.Client) {
		m := harness.NewManager(t, client)
		k := protocol.KeysOf("key")
		for i := range 250 { // more than are looked at together
			require.NoError(t, client.ZAdd(ctx, k.Queue, redis.Z{Score: float64(i), Member: fmt.Sprintf("manager-%d:60000:%d:1x1:value-%d", i%3, i, i)}).Err())
		}
		require.NoError(t, client.Set(ctx, k.Shortest, "60000", time.Minute).Err())
		require.NoError(t, client.PExpire(ctx, k.Queue, time.Minute).Err())
		for range 3 {
			l := harness.Acquire(t, m, "key", time.Minute)
			require.NoError(t, l.Unlock())
			require.Equal(t, 250, harness.Waiters(t, client, "key"))
			require.EqualValues(t, 1, client.Exists(ctx, k.Shortest).Val())
			require.Zero(t, client.Exists(ctx, "key").Val())
		}

		l := harness.Acquire(t, m, "key", time.Minute)
		listener := client.Subscribe(ctx, "redislock:grant:manager-1")
		defer listener.Close()
		_, err := listener.Receive(ctx)
		require.NoError(t, err)
		require.NoError(t, l.Unlock())
		require.Equal(t, "value-1", client.Get(ctx, "key").Val())
		require.Equal(t, 248, harness.Waiters(t, client, "key"), "the first is skipped, the second served")
		skipped, err := client.ZRange(ctx, protocol.SkippedKeys+"{key}", 0, -1).Result()
		require.NoError(t, err)
		require.Equal(t, []string{"manager-0:60000:0:1x1:value-0"}, skipped)
		require.NoError(t, client.Del(ctx, k.Queue, k.Shortest, "key").Err())
	})
}

// Whoever stands in the line alone and cannot be told stands there afterwards as it did
// before, and for as long.
func TestUnreachableWaiterKeepsItsPositionAndExpiry(t *testing.T) {
	harness.Parallel(t)
	harness.OnEach(t, func(t *testing.T, client *redis.Client) {
		m := harness.NewManager(t, client)
		k := protocol.KeysOf("key")
		const member = "a manager:60000:1:1x1:value"
		require.NoError(t, client.ZAdd(ctx, k.Queue, redis.Z{Score: 1796032420616427, Member: member}).Err())
		require.NoError(t, client.Set(ctx, k.Shortest, "60000", time.Hour).Err())
		require.NoError(t, client.PExpire(ctx, k.Queue, time.Hour).Err())
		l := harness.Acquire(t, m, "key", time.Minute)
		require.NoError(t, l.Unlock())
		stays, err := client.ZRangeWithScores(ctx, k.Queue, 0, -1).Result()
		require.NoError(t, err)
		require.Equal(t, []redis.Z{{Score: 1796032420616427, Member: member}}, stays)
		for _, key := range []string{k.Queue, k.Shortest} {
			left := client.PTTL(ctx, key).Val()
			require.Greater(t, left, 50*time.Minute, key)
			require.LessOrEqual(t, left, time.Hour, key)
		}
		require.NoError(t, client.Del(ctx, k.Queue, k.Shortest).Err())
	})
}

// The user may not ask who listens, as one whose rights are of before: everything
// works, grants are confirmed, and it is said once.
func TestACLDeniesCountingSubscribers(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	rules := slices.DeleteFunc(slices.Clone(harness.ACLRules), func(rule string) bool { return rule == "+pubsub|numsub" })
	client := harness.ACLClient(t, server, rules)
	var log harness.LogBuffer
	m := harness.NewManager(t, client, redislock.WithPrefix("app:"), redislock.WithLogger(log.Logger()))
	m2 := harness.NewManager(t, client, redislock.WithPrefix("app:"))
	holder := harness.Acquire(t, m2, "key", time.Minute)
	var line harness.Turns
	line.T = t
	for i := range 10 {
		of := []*redislock.LockManager{m, m2}[i%2]
		line.Add(i, of.Lock(ctx, "key", time.Minute))
		harness.AwaitWaiters(t, server.Client(nil), "app:key", i+1)
	}
	require.NoError(t, holder.Unlock())
	line.RequireInOrder()
	harness.Eventually(t, "said", func() bool { return strings.Count(log.String(), "+pubsub|numsub") == 1 })
	harness.RequireClean(t, server.Client(nil))
}

// A user that may not publish to a manager's channel has told nobody: the next in
// line is served, and whoever was passed over comes back to its place.
func TestACLDeniesNotifyingTheNextWaiter(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	admin := server.Client(nil)
	rules := append(slices.DeleteFunc(slices.Clone(harness.ACLRules), func(rule string) bool { return rule[0] == '&' }), "&redislock:grant:")
	m := harness.NewManager(t, harness.ACLClient(t, server, rules), redislock.WithPrefix("app:"))
	m2 := harness.NewManager(t, admin, redislock.WithPrefix("app:"))
	harness.WithShortLease(t, func(ttl time.Duration) bool {
		ttl *= 5
		holder, ok := harness.AcquireShort(t, m, "key", ttl)
		if !ok {
			return false
		}
		next := m2.Lock(ctx, "key", ttl)
		harness.Eventually(t, "in line", func() bool { return harness.Waiters(t, admin, "app:key") == 1 || holder.Err() != nil })
		return errors.Join(holder.Unlock(), harness.Soon(t, next).Err, next.Unlock()) == nil
	})
}

// A replica would say whether it hears a manager, and its word is worth nothing.
func TestProbeIsRefusedByAReplica(t *testing.T) {
	harness.Parallel(t)
	master := redistest.Start(t, "--repl-diskless-sync-delay", "0")
	replica := harness.StartReplica(t, master)
	probe := func(s *redistest.Server) *redis.Cmd {
		return s.Client(nil).Eval(ctx, protocol.TextOf("probe.lua"), []string{"redislock:probe"}, "redislock:grant:nobody", "numsub")
	}
	require.ErrorContains(t, probe(replica).Err(), "READONLY")
	reply, err := probe(master).Slice()
	require.NoError(t, err)
	require.Len(t, reply, 3)
	require.Zero(t, reply[0])
}

// Planned failovers, to and fro, amid a crowd: nothing is lost, so each lock has one
// holder, each holder a token above all before, and no call fails.
func TestPlannedFailoversUnderLoad(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	servers := []*redistest.Server{redistest.Start(t, "--repl-diskless-sync-delay", "0")}
	servers = append(servers, harness.StartReplica(t, servers[0]))
	endpoint := harness.NewAddress(servers[0].Addr)
	work := newLoad(t)
	for range 4 {
		m := harness.NewManager(t, endpoint.Client(t))
		for j := range 8 {
			work.run(m, fmt.Sprint("key", j%4), time.Minute)
		}
	}
	work.goesOn(300)
	for i := range 4 {
		harness.HandOverTo(t, servers[i%2], servers[(i+1)%2])
		endpoint.LeadsTo.Store(&servers[(i+1)%2].Addr)
		work.goesOn(300)
	}
	work.end()
}

// The same in a cluster, where a replica takes its master's place: what it publishes
// reaches all nodes of the shard.
func TestPlannedFailoversOfAClusterUnderLoad(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 1)
	work := newLoad(t)
	for range 4 {
		m := harness.NewManager(t, c.Client(nil))
		for j := range 8 {
			work.run(m, fmt.Sprint("key", j%4), time.Minute)
		}
	}
	work.goesOn(300)
	replicas := func() (replicas []*redis.Client) {
		for _, server := range c.Servers {
			node := c.Node(server)
			if values, err := node.InfoMap(ctx, "replication").Result(); err == nil && values["Replication"]["role"] == "slave" {
				replicas = append(replicas, node)
			}
		}
		return replicas
	}
	for range harness.Rounds(2) {
		for _, replica := range replicas() {
			promote(t, replica)
			work.goesOn(300)
		}
	}
	work.end()
}

// A replica knows nothing of what its master did just now, or has a history that was
// lost. It refuses to write; and of a key that is not the caller's there it does not say
// that the lock is lost.
func TestReplicaReplyIsNotTreatedAsALoss(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	manager := harness.NewManager(t, server.Client(nil))
	held, err := manager.TryLock(ctx, "key", time.Minute)
	require.NoError(t, err)

	admin := server.Client(nil)
	_, err = admin.TxPipelined(ctx, func(tx redis.Pipeliner) error { // or the holder may find the key gone from a master
		tx.Del(ctx, "key")
		tx.Do(ctx, "replicaof", "127.0.0.1", "1")
		return nil
	})
	require.NoError(t, err)
	for _, call := range []func(context.Context) error{
		func(ctx context.Context) error { return held.Extend(ctx, time.Minute) },
		held.Release,
	} {
		short, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		err := call(short)
		cancel()
		require.Error(t, err)
		require.NotErrorIs(t, err, redislock.ErrLost)
	}

	require.NoError(t, admin.Do(ctx, "replicaof", "no", "one").Err())
	require.ErrorIs(t, held.Unlock(), redislock.ErrNotHeld)
	harness.Eventually(t, "the release is through", func() bool { return manager.Stats().Requests == 0 }) // or Close reports a refusal
}

// A probe lies in a connection that is silent, of a client that waits for answers for ever.
// The server is asked again all the same, as nobody would notice otherwise that the keys have
// moved to another.
func TestProbeThatIsNotAnsweredIsRepeated(t *testing.T) {
	b := &harness.Bubble{Wrapped: true, Options: func(o *redis.Options) { o.ReadTimeout = -1 }}
	harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
		harness.Acquire(t, b.Another(t).Manager, "key", time.Hour) // a holder has probes of its own
		b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(5 * time.Second) // from here on nothing else is sent
		w := harness.NewWire(b)
		w.Next.Store(&harness.Fate{Before: time.Minute, Lost: true})
		time.Sleep(15 * time.Second)
		require.Nil(t, w.Next.Load(), "there was no probe")
		w.Next.Store(new(harness.Fate))
		time.Sleep(15 * time.Second)
		require.Nil(t, w.Next.Load(), "the server is not asked again")
		time.Sleep(time.Minute)
	})
}
