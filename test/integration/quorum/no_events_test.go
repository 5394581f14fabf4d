package quorum

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

// The nodes of a bubble send no keyspace events.

func TestReleaseAnnouncesItself(t *testing.T) {
	harness.SkipIfShort(t)
	for name, test := range map[string]struct {
		opts []redislock.LockOption
		free func(*redislock.LockManager, *redislock.Lock) error
	}{
		"Unlock":    {nil, func(_ *redislock.LockManager, l *redislock.Lock) error { return l.Unlock() }},
		"WithValue": {[]redislock.LockOption{redislock.WithValue("job-7")}, func(_ *redislock.LockManager, l *redislock.Lock) error { return l.Unlock() }},
		"Break": {nil, func(m *redislock.LockManager, l *redislock.Lock) error {
			return m.Break(ctx, "key", harness.ManagerID(l))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
				a, b := q.Process().LockManager, q.Process().LockManager
				for range 5 {
					holder := harness.Acquire(t, a, "key", time.Hour, test.opts...)
					next := b.Lock(ctx, "key", time.Hour)
					time.Sleep(5 * time.Second)
					require.NoError(t, test.free(a, holder))
					harness.RequireTakesAtMost(t, time.Millisecond, func() { require.NoError(t, next.Wait().Err) })
					require.NoError(t, next.Unlock())
					time.Sleep(time.Minute)
				}
			})
		})
	}
}

func TestDocumentedPermissionsAllowAnnouncements(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	var clients []redis.UniversalClient
	for _, server := range ns.Servers {
		clients = append(clients, harness.ACLClient(t, server, harness.ACLRules))
	}
	prefix := redislock.WithPrefix("app:")
	holder := harness.Acquire(t, harness.NewQuorum(t, clients, prefix), "key", time.Hour)
	harness.Eventually(t, "all nodes have it", func() bool { return ns.Holders("app:key", holder.Value()) == 3 })
	next := harness.NewQuorum(t, clients, prefix).Lock(ctx, "key", time.Hour)
	ns.AwaitSubscribers("app:key", 1)
	onlooker := ns.Direct[0].Subscribe(ctx, "redislock:freed:app:key")
	defer onlooker.Close()
	_, err := onlooker.Receive(ctx)
	require.NoError(t, err)

	require.NoError(t, holder.Unlock())
	require.Equal(t, holder.Value(), harness.Receive(t, onlooker.Channel()).Payload)
	harness.Serve(t, next)
}

func TestAnnouncementsAreSubscribedToAgainAndLeft(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		holder, b := harness.Acquire(t, q.Process().LockManager, "key", time.Hour), q.Process()
		next := b.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		for _, w := range b.Ways {
			w.Cut()
		}
		time.Sleep(20 * time.Second)
		require.NoError(t, holder.Unlock())
		harness.RequireTakesAtMost(t, time.Millisecond, func() { harness.Serve(t, next) })
		time.Sleep(2 * time.Second)
		for _, server := range q.Servers {
			require.Empty(t, server.PubSubChannels("redislock:freed:*"))
		}
	})
}

// A holder may announce nothing, as when its user lacks the right. The other managers then have to leave a waiter time.
func TestWaiterPollsAfterAReleaseWithoutAnnouncement(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		set := func(value string) {
			synctest.Wait()
			for _, server := range q.Servers {
				require.NoError(t, server.Set("key", value))
			}
			time.Sleep(time.Second)
		}
		set("first")
		l := q.Process().Lock(ctx, "key", time.Hour)
		set("first")
		require.False(t, q.Servers[0].Exists("redislock:poll:key"))
		set("second")
		require.True(t, q.Servers[0].Exists("redislock:poll:key"))
		deleteEverywhere(q, "key")
		harness.RequireTakesAtMost(t, 150*time.Millisecond, func() { harness.Serve(t, l) })
	})
}

// A crashed holder announces nothing either, but its successor will. Only another program's hold is polled to its end.
func TestWaiterCalmsDownBehindTheSuccessorOfACrashedHolder(t *testing.T) {
	harness.SkipIfShort(t)
	for successor, calm := range map[string]bool{"this library": true, "another program": false} {
		t.Run(successor, func(t *testing.T) {
			harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
				a := q.Process().LockManager
				value := "foreign"
				if calm {
					another := harness.Acquire(t, a, "another key", time.Hour)
					defer another.Unlock()
					value = inside.ValueOf(another)
				}
				harness.Acquire(t, a, "key", time.Hour)
				waiter := q.Process().Lock(ctx, "key", time.Hour)
				synctest.Sleep(2 * time.Second)
				for _, server := range q.Servers {
					require.NoError(t, server.Set("key", value))
				}
				for began := time.Now(); !q.Servers[0].Exists("redislock:poll:key"); time.Sleep(10 * time.Millisecond) {
					require.Less(t, time.Since(began), 2*time.Second, "it polls once a vote has shown the successor")
				}
				time.Sleep(10 * time.Second)
				require.Equal(t, !calm, q.Servers[0].Exists("redislock:poll:key"))
				deleteEverywhere(q, "key")
				harness.RequireTakesAtMost(t, 1100*time.Millisecond, func() { harness.Serve(t, waiter) })
			})
		})
	}
}

func TestQuorumHolderOfADeletedKeyIsTold(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		a := q.Process().LockManager
		older := harness.Acquire(t, a, "older", time.Hour) // a holder samples its oldest lock by itself
		first := harness.Acquire(t, a, "key", time.Hour)
		time.Sleep(5 * time.Second)
		next := q.Process().Lock(ctx, "key", time.Hour)
		synctest.Sleep(3 * time.Second)
		deleteEverywhere(q, "key")
		harness.RequireTakesAtMost(t, 500*time.Millisecond, func() { require.NoError(t, next.Wait().Err) })
		harness.RequireTakesAtMost(t, 10*time.Millisecond, func() { <-first.Done() })
		require.ErrorIs(t, first.Err(), redislock.ErrLost)
		require.NoError(t, older.Unlock())
		require.NoError(t, next.Unlock())
	})
}

// A caller with a short timeout would otherwise give up on a free key.
func TestWaiterPollsUnlessTheHolderIsKnownToAnnounce(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		a, b := q.Process().LockManager, q.Process()
		var votes atomic.Int32
		b.Ways[0].Client.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if slices.ContainsFunc(cmds, func(cmd redis.Cmder) bool { return harness.IsScript(cmd, "vote.lua") }) {
				votes.Add(1)
			}
			return next(ctx, cmds)
		}))
		// wait returns the votes of a caller that waits for 600 ms, after which free is called.
		wait := func(key string, free func(*redislock.Lock)) int32 {
			votes.Store(0)
			holder := harness.Acquire(t, a, key, time.Hour)
			defer holder.Unlock()
			next := b.Lock(ctx, key, time.Hour, redislock.WithWaitTimeout(800*time.Millisecond))
			synctest.Sleep(600 * time.Millisecond)
			free(holder)
			harness.Serve(t, next)
			return votes.Load()
		}
		unlock := func(l *redislock.Lock) { require.NoError(t, l.Unlock()) }
		wait("unannounced", func(l *redislock.Lock) { deleteEverywhere(q, l.Key()) })
		require.Greater(t, wait("first", unlock), int32(5))
		require.LessOrEqual(t, wait("second", unlock), int32(3), "the first vote, one after the subscription, and the one that wins")
	})
}

// A manager that hears of its own releases at once would leave another program's pollers no gap.
func TestBusyManagerYieldsAfterAnotherProgramHeldTheKey(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		for _, server := range q.Servers {
			require.NoError(t, server.Set("key", "another program's"))
		}
		m := q.Process()
		first, second := m.Lock(ctx, "key", time.Hour), m.Lock(ctx, "key", time.Hour)
		synctest.Sleep(100 * time.Millisecond)
		deleteEverywhere(q, "key")
		require.NoError(t, first.Wait().Err)
		time.Sleep(50 * time.Millisecond)
		require.NoError(t, first.Unlock())
		released := time.Now()
		harness.Serve(t, second)
		require.GreaterOrEqual(t, time.Since(released), 25*time.Millisecond, "half of the hold")
	})
}

func deleteEverywhere(q *harness.QuorumBubble, key string) {
	for _, server := range q.Servers {
		server.Del(key)
	}
}
