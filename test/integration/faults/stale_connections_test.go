package faults

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// Redis is well, but the idle connections of the client are old: they were closed, or lead to a former master. The
// client finds that out only by using them, one after the other.

// oldAges are the ways in which all present connections of a bubble become old.
var oldAges = map[string]func(*harness.Bubble){"closed": (*harness.Bubble).Cut, "former master": (*harness.Bubble).Demote}

// A callOn is a call of a manager, or of a lock that it holds on the key "held".
type callOn func(m *redislock.LockManager, held *redislock.Lock) error

// callsOfAllManagers are the calls that a quorum offers as well.
var callsOfAllManagers = map[string]callOn{
	"Lock": func(m *redislock.LockManager, _ *redislock.Lock) error {
		return m.Do(ctx, "key", time.Hour, func(context.Context) error { return nil })
	},
	"TryLock": func(m *redislock.LockManager, _ *redislock.Lock) error {
		_, err := m.TryDo(ctx, "key", time.Hour, func(context.Context) error { return nil })
		return err
	},
	"Extend": func(_ *redislock.LockManager, held *redislock.Lock) error { return held.Extend(ctx, 2*time.Hour) },
	"Unlock": func(_ *redislock.LockManager, held *redislock.Lock) error { return held.Unlock() },
	"Inspect": func(m *redislock.LockManager, _ *redislock.Lock) error {
		_, err := m.Inspect(ctx, "held")
		return err
	},
	"Break": func(m *redislock.LockManager, held *redislock.Lock) error {
		return m.Break(ctx, "held", harness.ManagerID(held))
	},
}

var callsOfOneRedis = map[string]callOn{
	"Downgrade": func(_ *redislock.LockManager, held *redislock.Lock) error { return held.Downgrade(ctx) },
	"SetLimit": func(m *redislock.LockManager, _ *redislock.Lock) error {
		return m.Semaphore("permits", 3).SetLimit(ctx, 4)
	},
	"Leader": func(m *redislock.LockManager, _ *redislock.Lock) error {
		if _, err := m.Leader(ctx, "key"); !errors.Is(err, redislock.ErrNoLeader) {
			return err
		}
		return nil
	},
	"Locks": func(m *redislock.LockManager, _ *redislock.Lock) error {
		for _, err := range m.Locks(ctx, "*") {
			return err
		}
		return errors.New("no lock was found")
	},
}

func TestCallsSucceedDespiteStaleConnections(t *testing.T) {
	harness.SkipIfShort(t)
	for age, makeOld := range oldAges {
		for _, calls := range []map[string]callOn{callsOfAllManagers, callsOfOneRedis} {
			for name, call := range calls {
				t.Run(age+"/"+name, func(t *testing.T) {
					// The client's own retries would take their time, and hide the manager's.
					harness.InBubbleOf(t, &harness.Bubble{Options: func(o *redis.Options) { o.MaxRetries = -1 }}, func(t *testing.T, b *harness.Bubble) {
						held := harness.Acquire(t, b.Manager, "held", time.Hour)
						b.FillPools(t)
						makeOld(b)
						harness.RequireTakesAtMost(t, 50*time.Millisecond, func() { require.NoError(t, call(b.Manager, held)) })
					})
				})
			}
		}
	}
}

func TestQuorumCallsSucceedDespiteStaleConnections(t *testing.T) {
	harness.SkipIfShort(t)
	for age, makeOld := range oldAges {
		for name, call := range callsOfAllManagers {
			t.Run(age+"/"+name, func(t *testing.T) {
				harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
					p := q.Process()
					held := harness.Acquire(t, p.LockManager, "held", time.Hour)
					defer held.Unlock()
					for _, w := range p.Ways {
						w.FillPools(t)
						makeOld(&w.Bubble)
					}
					harness.RequireTakesAtMost(t, 250*time.Millisecond, func() { require.NoError(t, call(p.LockManager, held)) })
				})
			})
		}
	}
}

// A local handover's request that got no answer may still arrive, so the next one waits for 20 ms. A refused one does not.
func TestLocalHandoverRepeatsARefusedRequestSoon(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		time.Sleep(20 * time.Millisecond) // so that Redis has to be asked before the lock is passed on
		b.Replica.Store(true)
		time.AfterFunc(time.Millisecond, func() { b.Replica.Store(false) })
		began := time.Now()
		harness.RequireServedInOrder(t, waiting)
		require.Greater(t, time.Since(began), time.Millisecond, "Redis was not asked")
		require.Less(t, time.Since(began), 20*time.Millisecond)
	})
}

func TestLocalHandoverSucceedsDespiteStaleConnections(t *testing.T) {
	for age, most := range map[string]time.Duration{"closed": 300 * time.Millisecond, "former master": 50 * time.Millisecond} {
		t.Run(age, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				b.FillPools(t)
				waiting := b.LocalHandover(t)
				time.Sleep(20 * time.Millisecond) // so that Redis has to be asked before the lock is passed on
				oldAges[age](b)
				harness.RequireTakesAtMost(t, most, func() {
					for _, l := range waiting {
						require.NoError(t, l.Wait().Err)
						require.NoError(t, l.Unlock())
					}
				})
			})
		})
	}
}

func TestCloseSucceedsDespiteStaleConnections(t *testing.T) {
	for age, makeOld := range oldAges {
		t.Run(age, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				held := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
				b.Manager.Lock(ctx, "key", time.Hour)
				b.FillPools(t)
				makeOld(b)
				harness.RequireTakesAtMost(t, 50*time.Millisecond, func() { require.NoError(t, b.Manager.Close()) })
				require.False(t, b.Server.Exists(protocol.QueueOf("key")), "the waiter is still in the line")
				require.NoError(t, held.Unlock())
			})
		})
	}
}

// If new connections are refused as well, the address leads to a replica, and the pauses have to grow.
func TestRetriesAgainstAReplicaBackOff(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Hour).Unlock())
		b.FillPools(t)
		b.Replica.Store(true)
		before := b.Dialed()
		require.ErrorContains(t, b.Manager.Lock(ctx, "key", time.Hour).Wait().Err, "READONLY")
		require.InDelta(t, 35, b.Dialed()-before, 15, "new connections in 10 s")
		b.Replica.Store(false)
	})
}

// go-redis checks an idle connection before it uses it, but not if the connection is by TLS.
func TestLockOverTLSAfterARedisRestart(t *testing.T) {
	harness.Parallel(t)
	server, addr, config := harness.StartTLSServer(t)
	client := redis.NewClient(&redis.Options{Addr: addr, TLSConfig: config})
	t.Cleanup(func() { client.Close() })
	m := harness.NewManager(t, client)
	openConnections(t, client, 10)
	server.Kill()
	server.Run()
	require.NoError(t, harness.Acquire(t, m, "key", time.Minute).Unlock())
}

// The old master lives on as a replica, so the client's connections to it stay open.
func TestBreakAfterAFailoverBehindOneAddress(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	former := redistest.Start(t, "--repl-diskless-sync-delay", "0")
	master := harness.StartReplica(t, former)
	held := harness.Acquire(t, harness.NewManager(t, former.Client(nil)), "key", time.Minute)
	endpoint := harness.NewAddress(former.Addr)
	client := endpoint.Client(t)
	m := harness.NewManager(t, client)
	openConnections(t, client, 10)
	harness.HandOverTo(t, former, master)
	endpoint.LeadsTo.Store(&master.Addr)
	require.NoError(t, m.Break(ctx, "key", harness.ManagerID(held)))
	require.Zero(t, master.Client(nil).Exists(ctx, "key").Val())
}
