package queue

import (
	"fmt"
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

// longestWalk is how many waiters one script may go through.
const longestWalk = 500

// addDead puts waiters of a manager that does not listen at the head of the line for "key".
func addDead(t *testing.T, client *redis.Client, n int) {
	var dead []redis.Z
	for i := range n {
		dead = append(dead, redis.Z{Score: float64(1 + i), Member: protocol.Member{Manager: "dead", TTL: time.Hour, Seq: uint64(i), Value: fmt.Sprint(i)}.String()})
	}
	require.NoError(t, client.ZAdd(ctx, protocol.KeysOf("key").Queue, dead...).Err())
}

// scriptsAt returns how many scripts a server has run.
func scriptsAt(t *testing.T, client *redis.Client) (n int) {
	stats, err := client.InfoMap(ctx, "commandstats").Result()
	require.NoError(t, err)
	for _, command := range []string{"cmdstat_eval", "cmdstat_evalsha"} {
		var calls int
		_, _ = fmt.Sscanf(stats["Commandstats"][command], "calls=%d", &calls)
		n += calls
	}
	return n
}

func TestLongQueueOfDeadWaitersIsSkippedInBatches(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	const dead = 40 * longestWalk
	permit := func(m *redislock.LockManager) *redislock.Lock {
		l, err := m.Semaphore("key", 2).Acquire(ctx, 1, time.Hour)
		require.NoError(t, err)
		return l
	}
	writer := func(m *redislock.LockManager) *redislock.Lock { return harness.Acquire(t, m, "key", time.Hour) }
	for name, tt := range map[string]struct {
		holders int
		take    func(*redislock.LockManager) *redislock.Lock
	}{"writer": {1, writer}, "permit": {2, permit}} {
		t.Run(name, func(t *testing.T) {
			client := redistest.Start(t).Client(harness.LongTimeouts)
			m, behind := harness.NewManager(t, client), harness.NewManager(t, client)
			var holder *redislock.Lock
			for range tt.holders {
				holder = tt.take(m)
			}
			served := make(chan *redislock.Lock, 1)
			go func() { served <- tt.take(behind) }()
			harness.AwaitWaiters(t, client, "key", 1)
			addDead(t, client, dead)

			before := scriptsAt(t, client)
			require.NoError(t, holder.Unlock())
			require.NoError(t, harness.Receive(t, served).Unlock())
			require.GreaterOrEqual(t, scriptsAt(t, client)-before, dead/longestWalk)
			require.Zero(t, harness.Waiters(t, client, "key"))
		})
	}
}

func TestLongQueueOfDeadWaitersIsScannedOnce(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	for name, use := range map[string]func(*redislock.LockManager) (*redislock.Lock, error){
		"a release": func(m *redislock.LockManager) (*redislock.Lock, error) {
			require.NoError(t, harness.Acquire(t, m, "first", time.Hour).Unlock()) // from then on it claims, whatever the line
			return m.TryLock(ctx, "key", time.Hour)
		},
		"a try":  func(m *redislock.LockManager) (*redislock.Lock, error) { return m.TryRLock(ctx, "key", time.Hour) },
		"a wait": func(m *redislock.LockManager) (*redislock.Lock, error) { return m.Acquire(ctx, "key", time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			client := redistest.Start(t).Client(harness.LongTimeouts)
			addDead(t, client, 10*longestWalk+7)
			l, err := use(harness.NewManager(t, client))
			require.NoError(t, err)
			require.NoError(t, l.Unlock())
			require.Less(t, harness.Waiters(t, client, "key"), longestWalk)
		})
	}
}

func TestLongQueueOfReadersIsAdmittedInBatches(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	for name, end := range map[string]func(*redislock.Lock) error{
		"Unlock":    (*redislock.Lock).Unlock,
		"Downgrade": func(l *redislock.Lock) error { return l.Downgrade(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			const n = 2*longestWalk + 7
			client := redistest.Start(t).Client(harness.LongTimeouts)
			var largest atomic.Int64
			grants := client.PSubscribe(ctx, protocol.GrantChannel+"*")
			defer grants.Close()
			go func() {
				for message := range grants.Channel() {
					shares, _ := protocol.DecodeShares(message.Payload[min(len("share "), len(message.Payload)):])
					largest.Store(max(largest.Load(), int64(len(shares))))
				}
			}()
			writer := harness.Acquire(t, harness.NewManager(t, client), "key", time.Hour)
			m := harness.NewManager(t, client, redislock.WithMaxQueue(n)) // each has a place of its own
			var readers []*redislock.Lock
			for range n {
				readers = append(readers, m.RLock(ctx, "key", time.Hour))
			}
			harness.AwaitWaiters(t, client, "key", n)
			require.NoError(t, end(writer))
			for _, l := range readers {
				require.NoError(t, harness.Soon(t, l).Err)
			}
			harness.Eventually(t, "a grant is seen", func() bool { return largest.Load() > 0 })
			require.LessOrEqual(t, largest.Load(), int64(longestWalk))
			for _, l := range readers {
				require.NoError(t, l.Unlock())
			}
		})
	}
}
