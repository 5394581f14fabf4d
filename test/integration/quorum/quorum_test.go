package quorum

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestQuorumLockIsOnAllNodesAndLeavesNothing(t *testing.T) {
	harness.Parallel(t)
	for _, n := range []int{3, 5} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			ns := harness.StartNodes(t, n)
			var mu sync.Mutex
			var sent time.Time // the first request, no earlier than the vote began
			clients := ns.Clients()
			clients[0].AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
				mu.Lock()
				sent = time.Now()
				mu.Unlock()
				return next(ctx, cmds)
			}))
			m := harness.NewQuorum(t, clients)
			for range 10 {
				before := time.Now()
				l := harness.Acquire(t, m, "key", time.Minute)
				mu.Lock()
				sent := sent
				mu.Unlock()
				if sent.After(before) { // otherwise the other nodes decided before the first was asked
					require.False(t, l.ValidUntil().After(sent.Add(time.Minute-602*time.Millisecond)))
				}
				require.False(t, l.ValidUntil().Before(before.Add(time.Minute-602*time.Millisecond)))
				require.NoError(t, l.Unlock())
			}
			l := harness.Acquire(t, m, "key", time.Minute)
			harness.Eventually(t, "all nodes have it", func() bool { return ns.Holders("key", l.Value()) == n })
			require.NoError(t, l.Extend(ctx, time.Hour))
			require.Greater(t, time.Until(l.ValidUntil()), 50*time.Minute)
			_, err := ns.Manager().TryLock(ctx, "key", time.Minute)
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
			require.NoError(t, l.Unlock())
			ns.RequireClean("key")
		})
	}
}

// labelled is a client wrapper whose values are not comparable.
type labelled struct {
	redis.UniversalClient
	labels []string
}

func TestQuorumRejectsInvalidConfigurations(t *testing.T) {
	clients := func(addrs ...string) (all []redis.UniversalClient) {
		for _, addr := range addrs {
			c := redis.NewClient(&redis.Options{Addr: addr})
			t.Cleanup(func() { c.Close() })
			all = append(all, c)
		}
		return all
	}
	three := clients("a:1", "b:1", "c:1")
	var none *redis.Client
	cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"a:1"}})
	ring := redis.NewRing(&redis.RingOptions{Addrs: map[string]string{"a": "a:1"}})
	failover := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "m", SentinelAddrs: []string{"a:1"}})
	for _, c := range []redis.UniversalClient{cluster, ring, failover} {
		defer c.Close()
	}
	for name, c := range map[string]struct {
		clients []redis.UniversalClient
		opts    []redislock.Option
		text    string
	}{
		"none":           {nil, nil, "of 0 nodes"},
		"one":            {three[:1], nil, "of 1 nodes"},
		"even":           {clients("a:1", "b:1", "c:1", "d:1"), nil, "of 4 nodes"},
		"nil":            {[]redis.UniversalClient{three[0], nil, three[2]}, nil, "client 2 of 3 is nil"},
		"nil pointer":    {[]redis.UniversalClient{three[0], three[1], none}, nil, "client 3 of 3 is nil"},
		"same client":    {[]redis.UniversalClient{three[0], three[1], three[0]}, nil, "same server as client 1"},
		"same address":   {clients("a:1", "A.:1", "b:1"), nil, "same server as client 1"},
		"same loopback":  {clients("localhost:1", "b:1", "127.0.0.1:1"), nil, "same server as client 1"},
		"same loopback6": {clients("b:1", "[::1]:1", ":1"), nil, "same server as client 2"},
		"cluster":        {[]redis.UniversalClient{three[0], three[1], cluster}, nil, "client 3 of 3 is a cluster client"},
		"ring":           {[]redis.UniversalClient{three[0], three[1], ring}, nil, "*redis.Ring"},
		"hidden ring":    {[]redis.UniversalClient{three[0], three[1], labelled{ring, nil}}, nil, "Ring"},
		"failover":       {[]redis.UniversalClient{three[0], three[1], failover}, nil, "Sentinel"},
		"replicas":       {three, []redislock.Option{redislock.WithReplicas(1, time.Second)}, "replicas"},
		"nil option":     {three, []redislock.Option{nil}, "an option is nil"},
		"no guard":       {three, []redislock.Option{redislock.WithRestartGuard(0)}, "restart guard is 0s"},
		"long guard":     {three, []redislock.Option{redislock.WithRestartGuard(1e18)}, "restart guard is"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := redislock.NewQuorumManager(c.clients, c.opts...)
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
			require.ErrorContains(t, err, c.text)
		})
	}

	m, err := redislock.NewQuorumManager(clients("h:1", "h:2", "[::1]:1"), redislock.WithRestartGuard(time.Minute))
	require.NoError(t, err, "different servers")
	defer m.Close()
	require.NotPanics(t, func() {
		wrapped, err := redislock.NewQuorumManager([]redis.UniversalClient{labelled{three[0], nil}, labelled{three[1], nil}, labelled{three[2], nil}})
		require.NoError(t, err, "clients that cannot be compared")
		defer wrapped.Close()
	})
	for _, ttl := range []time.Duration{4 * time.Millisecond, time.Minute + time.Millisecond} {
		_, err = m.TryLock(ctx, "key", ttl)
		require.ErrorIs(t, err, redislock.ErrInvalidArgument, ttl)
	}
}

// No call waits for a minority of nodes that is killed or frozen, before or during a lock's life. With redsync and one
// of three nodes frozen, Lock takes the client's read timeout: 5 s of an 8 s lease.
func TestQuorumSurvivesAFailedMinority(t *testing.T) {
	harness.Parallel(t)
	for _, n := range []int{3, 5} {
		for name, fault := range map[string]func(*redistest.Server){
			"killed": (*redistest.Server).Kill,
			"frozen": (*redistest.Server).Freeze,
		} {
			t.Run(fmt.Sprint(n, name), func(t *testing.T) {
				ns := harness.StartNodes(t, n)
				m := harness.NewQuorum(t, ns.Clients(withLongReadTimeout))
				held := harness.Acquire(t, m, "held", time.Minute)
				for _, s := range ns.Servers[:n/2] {
					fault(s)
					if name == "frozen" {
						defer s.Thaw()
					}
				}
				require.NoError(t, held.Extend(ctx, 2*time.Minute))
				require.Greater(t, time.Until(held.ValidUntil()), 100*time.Second)
				for range 3 {
					l := harness.Acquire(t, m, "key", time.Minute)
					require.Less(t, l.Wait().Waited, longReadTimeout/2)
					next := m.Lock(ctx, "key", time.Minute)
					_, err := m.TryLock(ctx, "key", time.Minute)
					require.ErrorIs(t, err, redislock.ErrNotAcquired)
					require.NoError(t, l.Unlock())
					harness.Serve(t, next)
					require.Less(t, next.Wait().Waited, longReadTimeout/2)
				}
				require.NoError(t, held.Unlock())
			})
		}
	}
}

func TestQuorumSurvivesANodeThatDropsPackets(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	proxy := redistest.StartProxy(t, ns.Servers[0].Addr)
	m := harness.NewQuorum(t, ns.Clients(func(node int, o *redis.Options) {
		if node == 0 {
			o.Addr = proxy.Addr
			o.ReadTimeout = longReadTimeout
		}
	}))
	l := harness.Acquire(t, m, "key", time.Minute)
	harness.Eventually(t, "all nodes have it", func() bool { return ns.Holders("key", l.Value()) == 3 })
	proxy.Silent.Store(true)
	require.NoError(t, l.Extend(ctx, time.Hour))
	require.NoError(t, l.Unlock())
	for range 5 {
		l := harness.Acquire(t, m, "key", time.Minute)
		require.Less(t, l.Wait().Waited, longReadTimeout/2)
		require.NoError(t, l.Unlock())
	}
	proxy.Silent.Store(false)
	proxy.Cut()
	ns.RequireClean("key") // the first lock's release still reaches the node
}

// A tie is resolved when two managers have one node each and the third node is down. In node-redlock, neither manager
// ever gets the lock.
func TestQuorumResolvesATiedVote(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	ns.Kill(2)
	m := ns.Manager()
	ns.Set("key", "foreign", time.Minute, 1)
	_, err := m.TryLock(ctx, "key", time.Minute)
	require.ErrorContains(t, err, "nobody has won the vote")
	require.NoError(t, ns.Direct[1].PExpire(ctx, "key", 300*time.Millisecond).Err())
	require.NoError(t, harness.Acquire(t, m, "key", time.Minute).Unlock(), "when the other's key has gone")

	var wg sync.WaitGroup
	for range 4 { // all at once
		m := ns.Manager()
		wg.Go(func() {
			for range 5 {
				l := m.Lock(ctx, "key", time.Minute)
				if r := l.Wait(); r.Err != nil {
					t.Error(r.Err)
				} else if err := l.Unlock(); err != nil {
					t.Error(err)
				}
			}
		})
	}
	harness.Finish(t, &wg)
	ns.RequireClean("key")
}

// Two processes may use the same owner value, so a node that already has the value counts as another holder's, unless
// this lock's own vote may have set it. Values are compared whole, not by prefix.
func TestQuorumDoesNotAdoptAnEqualValueOnAMinority(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	ns.Servers[2].Kill()
	m := ns.Manager()
	ns.Set("key", "worker-1", time.Minute, 0)
	_, err := m.TryLock(ctx, "key", time.Minute, redislock.WithValue("worker-1"))
	require.ErrorContains(t, err, "nobody has won the vote")
	require.NoError(t, ns.Direct[0].Del(ctx, "key").Err())
	harness.Eventually(t, "the failed try has released its node", func() bool { return ns.Holders("key", "worker-1") == 0 })
	l, err := m.TryLock(ctx, "key", time.Minute, redislock.WithValue("worker-1"))
	require.NoError(t, err)
	require.NoError(t, l.Unlock())

	ns.Set("key", "worker-10", time.Minute, 0, 1)
	_, err = m.TryLock(ctx, "key", time.Minute, redislock.WithValue("worker-1"))
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.Equal(t, 2, ns.Holders("key", "worker-10"))
}

// An owner value is reused while one node has not answered its release. The new lock does without that node, which is
// cleaned up when it resumes.
func TestQuorumReusesAValueWhileItsReleaseHangs(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	m := ns.Manager()
	mine := redislock.WithValue("worker-1")
	l, err := m.TryLock(ctx, "key", time.Minute, mine)
	require.NoError(t, err)
	harness.Eventually(t, "all nodes have it", func() bool { return ns.Holders("key", "worker-1") == 3 })
	_, err = m.TryLock(ctx, "key", time.Minute, mine)
	require.ErrorIs(t, err, redislock.ErrInvalidArgument, "it is held")

	ns.Servers[2].Freeze()
	require.NoError(t, l.Unlock())
	l, err = m.TryLock(ctx, "key", time.Minute, mine)
	require.NoError(t, err)
	ns.Servers[2].Thaw() // the node releases the first lock, and may get the second
	require.NoError(t, l.Extend(ctx, time.Minute))
	require.NoError(t, l.Unlock())
	ns.RequireClean("key")
}

// A vote to one node is delayed, and a release will follow it. Meanwhile no lock with the same owner value counts that
// node, however many such locks come and go.
func TestQuorumVoteIgnoresANodeWithAPendingRelease(t *testing.T) {
	for !triesNodeWithPendingRelease(t) {
	}
}

// triesNodeWithPendingRelease returns false if the machine was so slow that the vote may have been resent over another
// connection. The node may then rightly be counted.
func triesNodeWithPendingRelease(t *testing.T) bool {
	ns := harness.StartNodes(t, 3)
	clients := ns.Clients()
	isVote := func(cmd redis.Cmder) bool { return harness.IsScript(cmd, "vote.lua") }
	var slow atomic.Bool
	way := make(chan struct{})
	clients[2].AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		if slices.ContainsFunc(cmds, isVote) && slow.CompareAndSwap(true, false) {
			<-way
		}
		return next(ctx, cmds)
	}))
	m := harness.NewQuorum(t, clients)
	mine := redislock.WithValue("worker-1")
	slow.Store(true)
	began := time.Now()
	for range 2 {
		l, err := m.TryLock(ctx, "key", time.Minute, mine)
		require.NoError(t, err)
		require.NoError(t, l.Unlock())
		harness.Eventually(t, "the two others have released it", func() bool { return ns.Holders("key", "worker-1") == 0 })
	}
	ns.Servers[1].Freeze()
	l, err := m.TryLock(ctx, "key", time.Minute, mine)
	ns.Servers[1].Thaw()
	close(way)
	if took := time.Since(began); err == nil && took > 300*time.Millisecond {
		require.NoError(t, l.Unlock())
		t.Logf("took %v, retrying", took)
		return false
	}
	require.Error(t, err, "one node is left to count on")
	ns.RequireClean("key")
	return true
}

// An acquisition fails if it is decided after its lease has ended. node-redlock returned a lock that had expired 419 ms
// before.
func TestQuorumAcquisitionFailsIfDecidedAfterTheLease(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	const ttl = 100 * time.Millisecond
	var slow atomic.Bool
	clients := ns.Clients()
	for _, c := range clients {
		c.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			err := next(ctx, cmds)
			if slow.Load() {
				time.Sleep(ttl) // the replies take as long as the lease
			}
			return err
		}))
	}
	m := harness.NewQuorum(t, clients)
	require.NoError(t, harness.Acquire(t, m, "key", time.Minute).Unlock()) // connects
	slow.Store(true)
	r := harness.Soon(t, m.Lock(ctx, "key", ttl))
	require.Error(t, r.Err)
	require.Zero(t, r.Token)
	slow.Store(false)
	require.NoError(t, harness.Acquire(t, m, "key", time.Minute).Unlock())
	ns.RequireClean("key")
}

// An extension succeeds while a majority has the lock, whatever the other nodes have. Without a majority the lock is
// lost.
func TestQuorumExtendsByMajority(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	m := ns.Manager()
	l := harness.Acquire(t, m, "key", time.Minute, redislock.WithAutoRenew(time.Hour))
	harness.Eventually(t, "all nodes have it", func() bool { return ns.Holders("key", l.Value()) == 3 })
	ns.Set("key", "foreign", time.Minute, 1)
	require.NoError(t, l.Extend(ctx, time.Hour))
	require.Greater(t, ns.Direct[0].PTTL(ctx, "key").Val(), 50*time.Minute)
	require.LessOrEqual(t, ns.Direct[1].PTTL(ctx, "key").Val(), time.Minute)
	require.NoError(t, ns.Direct[0].Del(ctx, "key").Err())
	err := l.Extend(ctx, 2*time.Hour)
	require.ErrorIs(t, err, redislock.ErrNotHeld)
	require.ErrorIs(t, err, redislock.ErrLost)
	require.True(t, harness.IsClosed(l.Done()))
	require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
	harness.Eventually(t, "released where it was left", func() bool { return ns.Direct[2].Exists(ctx, "key").Val() == 0 })
	require.Equal(t, "foreign", ns.Direct[1].Get(ctx, "key").Val())

	require.NoError(t, ns.Direct[1].Del(ctx, "key").Err())
	l = harness.Acquire(t, m, "key", time.Minute)
	harness.Eventually(t, "all nodes have it", func() bool { return ns.Holders("key", l.Value()) == 3 })
	require.NoError(t, ns.Direct[0].Del(ctx, "key").Err())
	require.NoError(t, ns.Direct[2].Del(ctx, "key").Err())
	require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
	ns.RequireClean("key")

	l = harness.Acquire(t, m, "key", time.Minute)
	harness.Eventually(t, "all nodes have it", func() bool { return ns.Holders("key", l.Value()) == 3 })
	confirmed := l.ValidUntil()
	ns.Servers[0].Freeze()
	ns.Servers[1].Freeze()
	require.Error(t, l.Extend(ctx, time.Hour), "one node is no majority")
	require.Equal(t, confirmed, l.ValidUntil())
	ns.Servers[0].Thaw()
	ns.Servers[1].Thaw()
	require.NoError(t, l.Unlock())
}

func TestQuorumRenewsWithOneNodeGone(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	m := ns.Manager()
	var l *redislock.Lock
	harness.WithShortLease(t, func(ttl time.Duration) (ok bool) {
		ttl *= 5
		if l, ok = harness.AcquireShort(t, m, ttl.String(), ttl, redislock.WithAutoRenew(time.Hour)); !ok {
			return false
		}
		ns.Servers[2].Kill()
		first := l.ValidUntil()
		harness.Eventually(t, "renewed twice", func() bool { return l.ValidUntil().After(first.Add(ttl/2)) || l.Err() != nil })
		if l.Err() != nil {
			ns.Servers[2].Run()
			return false
		}
		return true
	})
	ns.Servers[1].Kill()
	<-l.Done()
	require.ErrorIs(t, l.Err(), redislock.ErrLost)
	require.Error(t, l.Unlock())
	ns.Servers[1].Run()
	ns.Servers[2].Run()
}

// A quorum lock and a plain Redlock (SET NX PX on all nodes) exclude each other.
func TestQuorumExcludesAPlainRedlock(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	m := ns.Manager()
	l := harness.Acquire(t, m, "key", time.Minute)
	harness.Eventually(t, "all nodes have it", func() bool { return ns.Holders("key", l.Value()) == 3 })
	for _, c := range ns.Direct {
		require.False(t, c.SetNX(ctx, "key", "foreign", time.Minute).Val())
	}
	require.NoError(t, l.Unlock())
	ns.RequireClean("key")
	ns.Set("key", "foreign", time.Minute, 0, 2)
	waiter := m.Lock(ctx, "key", time.Minute)
	_, err := m.TryLock(ctx, "key", time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	ns.AwaitSubscribers("key", 1)
	for _, node := range []int{0, 2} { // the waiter may already have node 1
		require.NoError(t, ns.Direct[node].Del(ctx, "key").Err())
	}
	harness.Serve(t, waiter)
	ns.RequireClean("key")
}

// A waiter gets the lock within a second after the key is freed, even if no event reports that.
func TestQuorumWaiterGetsAKeyFreedWithoutAnEvent(t *testing.T) {
	harness.Parallel(t)
	for name, opts := range map[string][]redislock.Option{
		"events":    nil,
		"no events": {redislock.WithKeyspaceEvents(redislock.KeyspaceOff)},
	} {
		t.Run(name, func(t *testing.T) {
			ns := harness.StartNodes(t, 3)
			ns.Set("key", "foreign", time.Hour, 0, 1, 2)
			l := ns.Manager(opts...).Lock(ctx, "key", time.Minute)
			for i, c := range ns.Direct {
				harness.Eventually(t, "refused", func() bool {
					return ns.Servers[i].Stat(c, "total_commands_processed") > 2
				})
				require.NoError(t, c.FlushAll(ctx).Err()) // FLUSHALL sends no keyspace event
			}
			require.NoError(t, harness.Soon(t, l).Err)
			require.NoError(t, l.Unlock())
		})
	}
}

func TestQuorumErrorIncludesTheNodesErrors(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	for _, c := range ns.Direct {
		require.NoError(t, c.RPush(ctx, "key", "not a lock").Err())
	}
	_, err := ns.Manager().TryLock(ctx, "key", time.Minute)
	require.ErrorContains(t, err, "WRONGTYPE")
	var answer redis.Error
	require.True(t, errors.As(err, &answer))
}
