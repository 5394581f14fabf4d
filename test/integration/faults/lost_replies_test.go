package faults

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// throughProxy returns a client of a server, a proxy, and a client through that proxy.
func throughProxy(t *testing.T) (direct *redis.Client, proxy *redistest.Proxy, client *redis.Client) {
	server := redistest.Start(t)
	proxy = redistest.StartProxy(t, server.Addr)
	client = server.Client(func(o *redis.Options) { o.Addr = proxy.Addr })
	return server.Client(nil), proxy, client
}

// awaitReplies waits until so many more have come through: on a machine that is slow
// enough, nobody would be served ever. It does not wait for long, as nobody may be left
// to ask for any.
func awaitReplies(proxy *redistest.Proxy, n int64) {
	n += proxy.Replies.Load()
	for end := time.Now().Add(time.Second); proxy.Replies.Load() < n && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
}

func TestNoWakeUpIsLostWhileSubscriptionsAreKilled(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	client := server.Client(nil)
	passOn(t, client, harness.ManagersOf(t, client, 4), 50, time.Second, 40*time.Second, func() {
		client.ClientKillByFilter(ctx, "TYPE", "pubsub")
		time.Sleep(5 * time.Millisecond)
	})
	harness.RequireClean(t, client)
}

func TestNoWakeUpIsLostWhileConnectionsAreCut(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	direct, proxy, client := throughProxy(t)
	passOn(t, direct, harness.ManagersOf(t, client, 3), 50, time.Second, 60*time.Second, func() {
		proxy.Cut()
		time.Sleep(15 * time.Millisecond)
		awaitReplies(proxy, 20)
	})
	harness.RequireClean(t, direct)
}

func TestNoWakeUpIsLostWhileRepliesAreDropped(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	direct, proxy, client := throughProxy(t)
	passOn(t, direct, harness.ManagersOf(t, client, 3), 50, time.Second, 60*time.Second, func() {
		proxy.LoseReplies.Store(true)
		time.Sleep(50 * time.Millisecond)
		awaitReplies(proxy, 10)
	})
	harness.RequireClean(t, direct)
}

// A release whose answer was lost is done again, and is no error: the first
// attempt may have been the one that counted. In redis_queued_locks and others
// the repetition hits the next holder.
func TestReleaseWithALostReply(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	direct, proxy, client := throughProxy(t)
	m, other := harness.NewManager(t, client), harness.NewManager(t, direct)
	for range 20 {
		l := harness.Acquire(t, m, "key", time.Minute)
		next := other.Lock(ctx, "key", time.Minute)
		harness.AwaitWaiters(t, direct, "key", 1)
		last := m.Lock(ctx, "key", time.Minute) // so that m knows of a line
		harness.AwaitWaiters(t, direct, "key", 2)
		proxy.LoseReplies.Store(true)
		require.NoError(t, l.Unlock())
		require.Equal(t, next.Value(), direct.Get(ctx, "key").Val())
		harness.Serve(t, next)
		harness.Serve(t, last)

		l = harness.Acquire(t, m, "nobody else's", time.Minute)
		proxy.LoseReplies.Store(true)
		require.NoError(t, l.Unlock())
	}
	harness.RequireClean(t, direct)
}

// A waiter that never heard where it stands, and was skipped while it was cut off,
// comes back to its place: ahead of all who joined after it.
func TestQueuePositionSurvivesALostJoinReply(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	direct := server.Client(nil)
	proxy := redistest.StartProxy(t, server.Addr)
	var way sync.RWMutex
	client := server.Client(func(o *redis.Options) {
		o.Dialer = func(context.Context, string, string) (net.Conn, error) {
			way.RLock() // blocked: locked
			defer way.RUnlock()
			return net.Dial("tcp", proxy.Addr)
		}
	})
	client.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		err := next(ctx, cmds)
		if err != nil && harness.IsJoin(cmds[0]) { // or it would be repeated at once, over an idle connection
			way.RLock()
			defer way.RUnlock()
		}
		return err
	}))
	cut := harness.NewManager(t, client, redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
	t.Cleanup(func() { // before the manager is closed, wherever the test has ended
		way.TryLock()
		way.Unlock()
	})
	m := harness.NewManager(t, direct)

	busy := harness.Acquire(t, m, "other", time.Minute)
	elsewhere := cut.Lock(ctx, "other", time.Minute) // for the sake of a subscription
	harness.AwaitWaiters(t, direct, "other", 1)
	first := harness.Acquire(t, m, "key", time.Minute)
	_, err := cut.TryLock(ctx, "key", time.Minute) // now it knows: taken
	require.ErrorIs(t, err, redislock.ErrNotAcquired)

	var spare []*redis.Conn // none can be made from here on, and others than the test may need one
	for range 5 {
		conn := client.Conn()
		require.NoError(t, conn.Ping(ctx).Err())
		spare = append(spare, conn)
	}
	for _, conn := range spare {
		require.NoError(t, conn.Close())
	}
	way.Lock()
	proxy.LoseReplies.Store(true)
	forgotten := cut.Lock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, direct, "key", 1)
	second := m.Lock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, direct, "key", 2)
	proxy.Cut()
	harness.Eventually(t, "Redis notices the cut", func() bool {
		return len(direct.PubSubChannels(ctx, "redislock:grant:*").Val()) == 1
	})
	require.NoError(t, first.Unlock())
	require.True(t, harness.Soon(t, second).OK(), "the one that is cut off is skipped")
	newcomer := m.Lock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, direct, "key", 1)
	way.Unlock()
	harness.AwaitWaiters(t, direct, "key", 2)
	queue := protocol.KeysOf("key").Queue
	// A copy of the first request that waited for a connection may arrive first, and puts the waiter last for a moment.
	harness.Eventually(t, "the place is taken again", func() bool {
		line := direct.ZRange(ctx, queue, 0, -1).Val()
		return len(line) == 2 && strings.HasSuffix(line[0], forgotten.Value()) && strings.HasSuffix(line[1], newcomer.Value())
	})

	for _, l := range []*redislock.Lock{second, forgotten, newcomer} {
		go func() { l.Wait(); _ = l.Unlock() }()
	}
	for _, l := range []*redislock.Lock{forgotten, newcomer} {
		require.True(t, harness.Soon(t, l).OK())
	}
	require.NoError(t, elsewhere.Unlock())
	require.NoError(t, busy.Unlock())
	harness.RequireClean(t, direct)
}

// ZOOKEEPER-1262: created, but the reply was lost.
func TestAcquireWithALostReply(t *testing.T) {
	harness.Parallel(t)
	direct, proxy, client := throughProxy(t)
	m := harness.NewManager(t, client)
	var last int64
	for i := range 20 {
		require.NoError(t, harness.Acquire(t, m, "warm", time.Minute).Unlock())
		proxy.LoseReplies.Store(true)
		key := fmt.Sprint("key", i) // that was not found taken before
		var l *redislock.Lock
		if i%2 == 0 {
			l = m.Lock(ctx, key, time.Minute)
		} else {
			var err error
			l, err = m.TryLock(ctx, key, time.Minute)
			require.NoError(t, err)
		}
		r := harness.Soon(t, l)
		require.NoError(t, r.Err)
		require.Greater(t, r.Token, last)
		last = r.Token
		require.Equal(t, l.Value(), direct.Get(ctx, key).Val())
		require.NoError(t, l.Unlock())
	}
	harness.RequireClean(t, direct)
}

// A grant handed over in a reply that is lost is found again.
func TestGrantInALostReply(t *testing.T) {
	harness.Parallel(t)
	direct, proxy, client := throughProxy(t)
	m := harness.NewManager(t, client, redislock.WithKeyspaceEvents(redislock.KeyspaceOff)) // which would find it, too
	for range 10 {
		l := harness.Acquire(t, m, "key", time.Minute)
		next := m.Lock(ctx, "key", time.Minute)
		harness.AwaitWaiters(t, direct, "key", 1)
		proxy.LoseReplies.Store(true)
		require.NoError(t, l.Unlock())
		require.Less(t, harness.Soon(t, next).Waited, 30*time.Second) // not a TTL
		require.NoError(t, next.Err())
		require.NoError(t, next.Unlock())
	}
	harness.RequireClean(t, direct)
}

// etcd #11456: Lock returned without checking its lease again after the wait.
// Here the message with the grant comes after the lease has ended, or is lost with its connection.
func TestGrantMessageThatComesTooLate(t *testing.T) {
	for name, lost := range map[string]bool{"late": false, "lost": true} {
		t.Run(name, func(t *testing.T) {
			harness.InBubbleWithDelays(t, &harness.Bubble{}, func(t *testing.T, b *harness.Bubble, network *harness.Delayer) {
				other := b.Another(t)
				holder := harness.Acquire(t, other.Manager, "key", time.Minute)
				waiter := b.Manager.Lock(ctx, "key", 200*time.Millisecond)
				harness.AwaitWaiters(t, other.Client, "key", 1)
				behind := other.Manager.Lock(ctx, "key", time.Minute)
				harness.AwaitWaiters(t, other.Client, "key", 2)
				synctest.Wait()
				var resume func()
				if lost {
					var dropped atomic.Bool
					b.LoseMessages(t, func(channel, _ string) bool {
						return strings.HasPrefix(channel, protocol.GrantChannel) && dropped.CompareAndSwap(false, true)
					})
					resume = b.Cut
				} else {
					resume = network.HoldIncoming(protocol.GrantChannel)
				}
				defer resume()
				b.Frozen.Store(true)
				require.NoError(t, holder.Unlock())
				require.True(t, harness.Soon(t, behind).OK(), "the line moves on when the lease of the unreachable ends")
				b.Frozen.Store(false)
				resume()
				time.Sleep(50 * time.Millisecond)
				require.Equal(t, behind.Value(), other.Client.Get(ctx, "key").Val())
				require.False(t, harness.IsClosed(waiter.Settled()), "an outcome for a lease that had ended")
				require.NoError(t, behind.Unlock())
				require.NoError(t, harness.Soon(t, waiter).Err)
				require.NoError(t, waiter.Unlock())
				harness.RequireClean(t, other.Client)
			})
		})
	}
}

// A join whose reply was lost, and that was cancelled then, leaves no member in
// the line.
func TestCancelledJoinWithALostReply(t *testing.T) {
	harness.Parallel(t)
	direct, proxy, client := throughProxy(t)
	m := harness.NewManager(t, client)
	holder := harness.Acquire(t, m, "key", time.Minute)
	for range 20 {
		neighbour := m.Lock(ctx, "key", time.Minute) // so that the next joins straight away
		harness.AwaitWaiters(t, direct, "key", 1)
		ctx, cancel := context.WithCancel(ctx)
		proxy.LoseReplies.Store(true)
		l := m.Lock(ctx, "key", time.Minute)
		harness.Eventually(t, "joined, and the reply lost", func() bool { return !proxy.LoseReplies.Load() })
		cancel()
		require.ErrorIs(t, harness.Soon(t, l).Err, context.Canceled)
		require.NoError(t, neighbour.Unlock())
		harness.AwaitWaiters(t, direct, "key", 0)
	}
	require.NoError(t, holder.Unlock())
	harness.RequireClean(t, direct)
}
