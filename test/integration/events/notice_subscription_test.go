package events

import (
	"bytes"
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// A movable is an address in fake time that can be pointed at another server.
type movable struct {
	*harness.Bubble // only its server and connections
	t               *testing.T
	started         []*miniredis.Miniredis

	mu         sync.Mutex
	subscribed map[*harness.BubbleConn]bool
}

type movableConn struct {
	*harness.BubbleConn
	at *movable
}

func (c movableConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("subscribe\r\n")) {
		c.at.mu.Lock()
		c.at.subscribed[c.BubbleConn] = true
		c.at.mu.Unlock()
	}
	return c.BubbleConn.Write(p)
}

// onMovables runs a test in fake time with one address, or with the addresses of a quorum.
func onMovables(t *testing.T, n int, test func(t *testing.T, nodes []*movable, manager func(...redislock.Option) *redislock.LockManager)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(10 * time.Minute) }) // for goroutines of the clients that end by and by
		nodes := make([]*movable, n)
		for i := range nodes {
			nodes[i] = &movable{Bubble: new(harness.Bubble), t: t, subscribed: make(map[*harness.BubbleConn]bool)}
			nodes[i].Server = nodes[i].newServer()
		}
		test(t, nodes, func(opts ...redislock.Option) (m *redislock.LockManager) {
			var clients []redis.UniversalClient
			for i, node := range nodes {
				options := node.ClientOptions(i)
				options.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
					conn, err := node.Dial(ctx, network, addr)
					if err != nil {
						return nil, err
					}
					return movableConn{conn.(*harness.BubbleConn), node}, nil
				}
				clients = append(clients, redis.NewClient(options))
			}
			var err error
			if n == 1 {
				m, err = redislock.NewLockManager(clients[0], opts...)
			} else {
				m, err = redislock.NewQuorumManager(clients, opts...)
			}
			require.NoError(t, err)
			t.Cleanup(func() {
				_ = m.Close()
				for _, client := range clients {
					_ = client.Close()
				}
				synctest.Wait()
				for _, node := range nodes {
					node.Cut()
				}
			})
			return m
		})
	})
}

func (a *movable) newServer() *miniredis.Miniredis {
	s := miniredis.NewMiniRedis()
	s.ClockTTL(true)
	started, err := s.Dial() // with which the server begins
	require.NoError(a.t, err)
	_ = started.Close()
	a.started = append(a.started, s)
	if len(a.started) == 1 {
		a.t.Cleanup(func() {
			synctest.Wait()
			for _, s := range a.started {
				s.Close()
			}
		})
	}
	return s
}

// move points the address at a server with the same strings. The old one lives on, and keeps its subscribers.
func (a *movable) move() {
	synctest.Wait()
	old, next := a.Server, a.newServer()
	for _, key := range old.Keys() {
		if value, err := old.Get(key); err == nil {
			require.NoError(a.t, next.Set(key, value))
			next.SetTTL(key, old.TTL(key))
		}
	}
	a.Bubble.Mu.Lock()
	defer a.Bubble.Mu.Unlock()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.Server = next
	for _, c := range a.Conns {
		if !a.subscribed[c] {
			_ = c.Conn.Close()
		}
	}
}

// closesWithin fails the test unless c is closed within d of fake time.
func closesWithin(t *testing.T, d time.Duration, c <-chan struct{}, what string) {
	t.Helper()
	select {
	case <-c:
	case <-time.After(d):
		t.Fatalf("not within %v: %s", d, what)
	}
}

// G19: the old server still answers pings. The holder sends nothing by itself, and is broken before it has noticed.
func TestIdleHolderResubscribesAfterFailover(t *testing.T) {
	for name, n := range map[string]int{"one address": 1, "quorum": 3} {
		t.Run(name, func(t *testing.T) {
			onMovables(t, n, func(t *testing.T, nodes []*movable, manager func(...redislock.Option) *redislock.LockManager) {
				m, operator := manager(), manager()
				early, late := harness.Acquire(t, m, "early", time.Hour), harness.Acquire(t, m, "late", time.Hour)
				time.Sleep(time.Minute)
				for _, node := range nodes {
					node.move()
				}
				require.NoError(t, operator.Break(ctx, "early", ownvalue.ID(early.Value())))
				closesWithin(t, 11*time.Second, early.Done(), "the missed notice is made up for")
				require.ErrorIs(t, early.Err(), redislock.ErrBroken)

				time.Sleep(time.Second)
				require.NoError(t, operator.Break(ctx, "late", ownvalue.ID(late.Value())))
				closesWithin(t, time.Millisecond, late.Done(), "notices arrive again")
			})
		})
	}
}

func TestNewHolderResubscribesImmediatelyAfterFailover(t *testing.T) {
	onMovables(t, 1, func(t *testing.T, nodes []*movable, manager func(...redislock.Option) *redislock.LockManager) {
		m, other := manager(), manager()
		harness.Acquire(t, m, "before", time.Hour)
		time.Sleep(2 * time.Second)
		nodes[0].move()
		contended := harness.Acquire(t, m, "key", time.Hour).Contended()
		time.Sleep(100 * time.Millisecond)
		other.Lock(ctx, "key", time.Hour)
		closesWithin(t, 1500*time.Millisecond, contended, "it hears of the waiter")
	})
}

// No connection is closed here, and a request takes time: the acquisition alone causes the probe.
func TestAcquireTriggersASubscriptionProbe(t *testing.T) {
	onMovables(t, 1, func(t *testing.T, nodes []*movable, manager func(...redislock.Option) *redislock.LockManager) {
		m, node := manager(), nodes[0]
		node.Delay.Store(int64(time.Millisecond))
		harness.Acquire(t, m, "before", time.Hour)
		time.Sleep(2 * time.Second)
		var echoes atomic.Int32
		node.Server.Server().SetPreHook(func(_ *server.Peer, command string, args ...string) bool {
			if command == "PUBLISH" && strings.HasPrefix(args[1], "echo ") {
				echoes.Add(1)
			}
			return false
		})
		harness.Acquire(t, m, "key", time.Hour)
		time.Sleep(1100 * time.Millisecond)
		node.Delay.Store(0)
		require.EqualValues(t, 1, echoes.Load())
	})
}

func TestLeadersResubscribesAfterFailover(t *testing.T) {
	onMovables(t, 1, func(t *testing.T, nodes []*movable, manager func(...redislock.Option) *redislock.LockManager) {
		seen := watch(t.Context(), manager())
		<-seen
		time.Sleep(time.Second)
		nodes[0].move()
		time.Sleep(12 * time.Second)
		terms, result := harness.Lead(ctx, manager(), time.Minute)
		term := <-terms
		elected := time.Now()
		s := <-seen
		term.Result <- nil
		require.NoError(t, <-result)
		require.Equal(t, term.Token(), s.leader.Token)
		require.WithinDuration(t, elected, s.at, time.Millisecond)
	})
}

// The holder's connections for commands stay with the old server as well, which is now a replica that is cut off.
func TestIdleHolderUnsubscribesFromADemotedMaster(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	old, next := redistest.Start(t), redistest.Start(t)
	var addr atomic.Pointer[string]
	addr.Store(&old.Addr)
	m := harness.NewManager(t, old.Client(func(o *redis.Options) {
		o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, *addr.Load())
		}
	}))
	l, admin, heir := harness.Acquire(t, m, "key", time.Hour), old.Client(nil), next.Client(nil)
	awaitNotices(t, admin, m)
	harness.Eventually(t, "the holder has written its age", func() bool { // a refusal of that would make the client move
		return len(admin.Keys(ctx, "redislock:description:*").Val()) > 0
	})
	require.NoError(t, heir.Set(ctx, "key", l.Value(), time.Hour).Err())
	host, port, _ := net.SplitHostPort(old.Addr)
	require.NoError(t, admin.Do(ctx, "replicaof", host, port).Err()) // of itself, so it never synchronizes
	addr.Store(&next.Addr)
	require.NoError(t, harness.NewManager(t, heir).Break(ctx, "key", ownvalue.ID(l.Value())))
	harness.Receive(t, l.Done())
	require.ErrorIs(t, l.Err(), redislock.ErrBroken)
}

// awaitNotices waits until a manager is subscribed to its notices at a server.
func awaitNotices(t *testing.T, at *redis.Client, m *redislock.LockManager) {
	t.Helper()
	channel := protocol.NoticeChannel + inside.Of(m).ID()
	harness.Eventually(t, "the manager listens for notices", func() bool { return at.PubSubNumSub(ctx, channel).Val()[channel] > 0 })
}

func TestNoticeSubscriptionFollowsSentinelFailover(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	s := redistest.StartSentinels(t, 1, 1)
	admin, m := s.Client(nil), harness.NewManager(t, s.Client(nil))
	l := harness.Acquire(t, m, "key", time.Hour)
	awaitNotices(t, s.Node(s.Master), m)
	require.NoError(t, admin.Set(ctx, "written last", 1, 0).Err())
	require.NoError(t, harness.WaitForReplicas(admin, 1))
	// The old master lives on: Sentinel can neither demote it nor end its connections.
	require.NoError(t, s.Node(s.Master).Do(ctx, "acl", "setuser", "default", "-slaveof", "-replicaof", "-client").Err())
	sentinel, heir := s.Node(s.Sentinels.Sentinels[0]), s.Node(s.Replicas[0])
	harness.Eventually(t, "Sentinel begins", func() bool { return sentinel.Do(ctx, "sentinel", "failover", s.Name).Err() == nil })
	awaitNotices(t, heir, m)
	require.NoError(t, harness.NewManager(t, heir).Break(ctx, "key", ownvalue.ID(l.Value())))
	harness.Receive(t, l.Done())
	require.ErrorIs(t, l.Err(), redislock.ErrBroken)
}

// The node at which a manager listens is taken out of the cluster, and keeps running.
func TestNoticeSubscriptionLeavesARemovedClusterNode(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	m := harness.NewManager(t, c.Client(nil))
	const key = "key"
	slot := int(protocol.SlotOf(key))
	leaver, err := c.Join()
	require.NoError(t, err)
	require.NoError(t, c.Move(slot, leaver)) // the manager listens at the master of its key
	l, node := harness.Acquire(t, m, key, time.Hour), c.Node(leaver)
	awaitNotices(t, node, m)

	require.NoError(t, c.Move(slot, c.Servers[0]))
	require.NoError(t, l.Extend(ctx, time.Hour)) // the client follows the key, and the subscription stays behind
	id := node.Do(ctx, "cluster", "myid").Val().(string)
	for _, s := range c.Servers[:3] {
		require.NoError(t, c.Node(s).ClusterForget(ctx, id).Err())
	}
	require.NoError(t, node.ClusterResetHard(ctx).Err())
	operator := harness.NewManager(t, c.Client(func(o *redis.ClusterOptions) { o.Addrs = c.Addrs()[:3] }))
	require.NoError(t, operator.Break(ctx, key, ownvalue.ID(l.Value())))
	harness.Receive(t, l.Done())
	require.ErrorIs(t, l.Err(), redislock.ErrBroken)
}

// A server that is loading its data accepts subscriptions, and refuses the question that follows them.
func TestCheckForMissedNoticesIsRetriedUntilRedisReplies(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := b.Another(t)
		l := harness.Acquire(t, holder.Manager, "key", time.Hour)
		time.Sleep(100 * time.Millisecond)
		holder.Deaf.Store(true)
		holder.Cut()
		require.NoError(t, b.Manager.Break(ctx, "key", ownvalue.ID(l.Value())))
		b.Server.Server().SetPreHook(func(c *server.Peer, command string, _ ...string) bool {
			if strings.HasPrefix(command, "EVAL") {
				c.WriteError("LOADING Redis is loading the dataset in memory")
			}
			return strings.HasPrefix(command, "EVAL")
		})
		holder.Deaf.Store(false)
		time.Sleep(time.Minute)
		require.NoError(t, l.Err())
		b.Server.Server().SetPreHook(nil)
		closesWithin(t, 10*time.Second, l.Done(), "it asks again")
		require.ErrorIs(t, l.Err(), redislock.ErrBroken)
	})
}

// A lock is taken in Redis and broken, then its manager begins to listen, and only then does the reply arrive.
func TestLockBrokenBeforeTheSubscriptionAndItsGrant(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := b.Another(t)
		holder.Deaf.Store(true)
		harness.Acquire(t, holder.Manager, "other", time.Hour)
		synctest.Wait() // for the requests that follow a first lock
		var delayed atomic.Bool
		holder.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			err := next(ctx, cmds)
			if b.Server.Exists("key") && !delayed.Swap(true) {
				time.Sleep(200 * time.Millisecond)
			}
			return err
		}))
		l := holder.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(50 * time.Millisecond)
		value, err := b.Server.Get("key")
		require.NoError(t, err)
		require.NoError(t, b.Manager.Break(ctx, "key", ownvalue.ID(value), redislock.WithBreakGrace(time.Minute)))
		holder.Deaf.Store(false)
		time.Sleep(100 * time.Millisecond)
		require.Len(t, b.Server.PubSubChannels(protocol.NoticeChannel+"*"), 1)
		require.False(t, harness.IsClosed(l.Settled()))
		require.NoError(t, l.Wait().Err)
		closesWithin(t, time.Second, l.Done(), "it finds out")
		require.ErrorIs(t, l.Err(), redislock.ErrBroken)
	})
}

// G11: a holder that does not renew sends one probe in 10 s, and a manager without locks nothing.
func TestIdleHolderSendsFewRequests(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		time.Sleep(time.Minute)
		commands, connections := b.Server.CommandCount(), b.Server.TotalConnectionCount()
		time.Sleep(10 * time.Minute)
		require.LessOrEqual(t, b.Server.CommandCount()-commands, 3*60)
		require.Equal(t, connections, b.Server.TotalConnectionCount())
		require.NoError(t, l.Unlock()) // its description is erased at the same time, perhaps over another connection
		time.Sleep(time.Second)
		commands, connections = b.Server.CommandCount(), b.Server.TotalConnectionCount()
		time.Sleep(10 * time.Minute)
		require.Equal(t, commands, b.Server.CommandCount())
		require.Equal(t, connections, b.Server.TotalConnectionCount())
	})
}

func TestSubscribeFailureIsLoggedRepeatedly(t *testing.T) {
	harness.SkipIfShort(t)
	for text, fail := range map[string]func(t *testing.T, b *harness.Bubble){
		"cannot subscribe to notices": func(_ *testing.T, b *harness.Bubble) { b.Deaf.Store(true) },
		"notices do not reach":        func(t *testing.T, b *harness.Bubble) { b.LoseNotices(t) },
	} {
		t.Run(text, func(t *testing.T) {
			log := defaultLog(t)
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				fail(t, b)
				harness.Acquire(t, b.Manager, "key", time.Hour)
				time.Sleep(5 * time.Minute)
				require.Equal(t, 5, strings.Count(log.String(), text))
				require.Equal(t, 5, strings.Count(log.String(), "\n"))
			})
		})
	}
}

// Redis is at maxclients. The manager has a connection for commands, and gets none for a subscription.
func TestWaiterReportsWhyItCannotSubscribe(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	s, log := redistest.Start(t), new(harness.LogBuffer)
	admin, client := s.Client(nil), s.Client(nil)
	m := harness.NewManager(t, client, redislock.WithLogger(log.Logger()))
	require.NoError(t, admin.Set(ctx, "key", "another program's", time.Hour).Err())
	_, err := m.TryLock(ctx, "key", time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.NoError(t, admin.ConfigSet(ctx, "maxclients", "1").Err())

	patient, giveUp := context.WithCancel(ctx)
	l := m.Lock(patient, "key", time.Minute)
	harness.Eventually(t, "the log names the cause", func() bool {
		for line := range strings.Lines(log.String()) {
			if strings.Contains(line, "cannot subscribe to grants") && strings.Contains(line, "max number of clients") {
				return true
			}
		}
		return false
	})
	giveUp()
	err = harness.Soon(t, l).Err
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorContains(t, err, "cannot queue without a subscription: ERR max number of clients reached")
	var held *redislock.HeldError
	require.ErrorAs(t, err, &held)
	require.Zero(t, held.Place)
}

// A call whose context ends asks nobody, and yet counts the waiters of other managers.
func TestQueuePositionCountsOtherManagersWaiters(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		harness.Acquire(t, b.Manager, "key", time.Hour)
		for range 3 {
			b.Another(t).Manager.Lock(ctx, "key", time.Hour)
			time.Sleep(time.Millisecond)
		}
		for wait, place := range map[time.Duration]int{2 * time.Second: 4, time.Millisecond: 0} {
			short, cancel := context.WithTimeout(ctx, wait)
			_, err := b.Another(t).Manager.Acquire(short, "key", time.Hour)
			cancel()
			var held *redislock.HeldError
			require.ErrorAs(t, err, &held)
			require.Equal(t, place, held.Place, "after %v", wait)
			time.Sleep(time.Millisecond)
		}
	})
}

func TestDeniedKeyspaceSubscriptionDisablesOnlyEvents(t *testing.T) {
	harness.SkipIfShort(t)
	for _, refusal := range []string{"ERR SUBSCRIBE is not supported in cluster mode", "CLUSTERDOWN no", "NOAUTH no"} {
		t.Run(refusal, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				holder := harness.Acquire(t, b.Manager, "key", time.Hour)
				var own, refused atomic.Int32
				b.Server.Server().SetPreHook(func(c *server.Peer, command string, args ...string) bool {
					if command != "SUBSCRIBE" {
						return false
					}
					if strings.HasPrefix(args[0], protocol.Reserved) {
						own.Add(1)
						return false
					}
					refused.Add(1)
					c.WriteError(refusal)
					return true
				})
				waiter := b.Another(t).Manager.Lock(ctx, "key", time.Hour)
				time.Sleep(time.Minute)
				require.EqualValues(t, 2, own.Load(), "one subscription to notices, one to grants")
				require.InDelta(t, 6, refused.Load(), 4)
				require.NoError(t, holder.Unlock())
				closesWithin(t, time.Millisecond, waiter.Settled(), "the grant arrives")
				require.NoError(t, waiter.Wait().Err)
			})
		})
	}
}

func TestContendedReachesEverySharedHolder(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	client := redistest.Start(t).Client(nil)
	m := harness.NewManager(t, client)
	const sharers = 2100
	permits := m.Semaphore("key", sharers)
	var contended []<-chan struct{}
	for range sharers { // one after another, so that each is a sharer of its own in Redis
		l, err := permits.TryAcquire(ctx, 1, time.Hour)
		require.NoError(t, err)
		contended = append(contended, l.Contended())
	}
	awaitNotices(t, client, m)
	for range 2 { // which follow the holders' own questions
		_, err := m.Inspect(ctx, "key")
		require.NoError(t, err)
	}
	require.False(t, harness.IsClosed(contended[0]))
	harness.NewManager(t, client).Lock(ctx, "key", time.Minute)
	for _, c := range contended {
		harness.Receive(t, c)
	}
}
