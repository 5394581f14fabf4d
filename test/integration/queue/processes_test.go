package queue

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// Processes share one line.
func TestAllProcessesShareOneQueue(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	server := redistest.Start(t)
	client := server.Client(nil)
	m := harness.NewManager(t, client)
	children := []*harness.Child{harness.NewChild(t, server), harness.NewChild(t, server), harness.NewChild(t, server)}
	holder := harness.Acquire(t, m, "key", time.Minute)
	const n = 12
	for i := range n {
		children[i%3].Tell("lock %d key 1m", i)
		harness.AwaitWaiters(t, client, "key", i+1)
	}
	require.NoError(t, holder.Unlock())
	last := fmt.Sprint(holder.Token())
	for i := range n {
		token := strings.Fields(children[i%3].Hear(fmt.Sprintf("held %d ", i)))[2]
		require.Greater(t, token, last) // as many digits
		last = token
		require.Equal(t, n-1-i, harness.Waiters(t, client, "key"))
		children[i%3].Tell("unlock %d", i)
		children[i%3].Hear(fmt.Sprintf("released %d <nil>", i))
	}
	harness.RequireClean(t, client)
}

// A holder that died is succeeded within milliseconds of its lease, whatever
// else has a TTL in the database: Redis's own expired events lag by many seconds
// then.
func TestKilledHolderIsReplacedWhenItsLeaseEnds(t *testing.T) {
	harness.Parallel(t)
	for _, others := range []int{0, 10_000} {
		t.Run(fmt.Sprint(others, " other keys with a TTL"), func(t *testing.T) {
			server := redistest.Start(t)
			client := server.Client(nil)
			pipe := client.Pipeline()
			for i := range others {
				pipe.Set(ctx, fmt.Sprint("other", i), "", time.Hour)
			}
			if others > 0 {
				_, err := pipe.Exec(ctx)
				require.NoError(t, err)
			}
			var late []time.Duration
			for range 3 {
				c := harness.NewChild(t, server)
				harness.Eventually(t, "the child holds", func() bool { return c.AcquireShort("a", "key", 400*time.Millisecond) })
				expires := time.Now().Add(client.PTTL(ctx, "key").Val())
				c.Kill()
				m := harness.NewManager(t, client)
				waiter := m.Lock(ctx, "key", time.Minute)
				require.True(t, harness.Soon(t, waiter).OK())
				late = append(late, time.Since(expires))
				require.NoError(t, waiter.Unlock())
			}
			t.Logf("taken over %v after the expiry", late)
			// BenchmarkTakeOver measures it. Here it is enough that it is not the
			// event, which comes 18 s late, that tells of the expiry.
			require.Less(t, min(late[0], late[1], late[2]), time.Second)
		})
	}
}

// Redisson's fair lock: a dead waiter at the head of the line blocks it for
// 300 s (#1104, #2278, #2883, #3730, #4661, #6150).
func TestKilledWaitersAtTheHeadAreSkipped(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	server := redistest.Start(t)
	client := server.Client(nil)
	m := harness.NewManager(t, client)
	holder := harness.Acquire(t, m, "key", time.Minute)
	doomed := []*harness.Child{harness.NewChild(t, server), harness.NewChild(t, server)}
	for i := range 10 {
		doomed[i%2].Tell("lock %d key 1h", i)
		harness.AwaitWaiters(t, client, "key", i+1)
	}
	alive := m.Lock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, client, "key", 11)
	for _, c := range doomed {
		c.Kill()
	}
	harness.Eventually(t, "Redis sees them gone", func() bool {
		return client.Do(ctx, "pubsub", "numpat").Err() == nil && len(client.PubSubChannels(ctx, "redislock:grant:*").Val()) == 1
	})
	require.NoError(t, holder.Unlock())
	// By the same script: the living one is the holder now.
	require.Equal(t, alive.Value(), client.Get(ctx, "key").Val())
	harness.Serve(t, alive)
	harness.RequireClean(t, client)
}

// A line all of whose processes are gone goes as well.
func TestQueueOfKilledProcessesExpires(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	client := server.Client(nil)
	require.NoError(t, client.Set(ctx, "key", "foreign", 30*time.Second).Err())
	c := harness.NewChild(t, server)
	c.Tell("lock a key 1m")
	harness.AwaitWaiters(t, client, "key", 1)
	c.Kill()
	require.NoError(t, client.PExpire(ctx, "key", time.Second).Err())
	k := protocol.KeysOf("key")
	for _, key := range []string{k.Queue, k.Shortest} {
		ttl := client.PTTL(ctx, key).Val()
		require.Positive(t, ttl, key)
		require.LessOrEqual(t, ttl, 91*time.Second, key)
	}
	m := harness.NewManager(t, client)
	l := harness.Acquire(t, m, "key", time.Minute)
	require.NoError(t, l.Unlock())
	harness.RequireClean(t, client)
}

// A waiter that was asleep when the lock was handed to it, and wakes after the
// lease, does not believe that it holds. It keeps its place: it comes next.
func TestWaiterProcessPausedAcrossItsGrant(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	client := server.Client(nil)
	m := harness.NewManager(t, client)
	sleeper := harness.NewChild(t, server)
	harness.WithShortLease(t, func(ttl time.Duration) bool {
		holder := harness.Acquire(t, m, "key", time.Minute)
		sleeper.Tell("lock %v key %v", ttl, ttl)
		harness.AwaitWaiters(t, client, "key", 1)
		behind := m.Lock(ctx, "key", time.Minute)
		last := m.Lock(ctx, "key", time.Minute)
		harness.AwaitWaiters(t, client, "key", 3)

		sleeper.Stop()
		require.NoError(t, holder.Unlock())
		require.True(t, harness.Soon(t, behind).OK(), "the line goes on when the sleeper's lease has ended")
		sleeper.Signal(syscall.SIGCONT)
		harness.AwaitWaiters(t, client, "key", 2) // back in the line
		time.Sleep(100 * time.Millisecond)
		for len(sleeper.Said) > 0 {
			require.NotContains(t, <-sleeper.Said, "held "+ttl.String(), "while another held the lock")
		}
		require.NoError(t, behind.Unlock())
		_, inTurn := sleeper.HearBefore(harness.Settled(last), fmt.Sprintf("held %v ", ttl))
		if !inTurn { // the grant was long under way, or the sleeper was overtaken, which it is always then
			harness.Serve(t, last)
			sleeper.Hear(fmt.Sprintf("held %v ", ttl))
		}
		sleeper.Tell("unlock %v", ttl)
		released := sleeper.Hear(fmt.Sprintf("released %v ", ttl))
		if inTurn {
			harness.Serve(t, last)
		}
		return inTurn && strings.HasSuffix(released, "<nil>")
	})
	harness.RequireClean(t, client)
}

// A holder that was asleep beyond its lease learns of the loss when it wakes, and
// leaves the next holder's lock alone. Redisson, redsync and redislock tell
// nobody (Redisson #4698, redsync #153, redislock #30).
func TestHolderProcessPausedBeyondItsLease(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	client := server.Client(nil)
	m := harness.NewManager(t, client)
	sleeper := harness.NewChild(t, server)
	harness.WithShortLease(t, func(ttl time.Duration) bool {
		name := ttl.String()
		if !sleeper.AcquireShort(name, "key", ttl) {
			return false
		}
		sleeper.Stop()
		asleep := client.Exists(ctx, "key").Val() == 1 // before it could know
		next := harness.Acquire(t, m, "key", time.Minute)
		sleeper.Signal(syscall.SIGCONT)
		require.Contains(t, sleeper.Hear("done "+name), redislock.ErrLost.Error())
		sleeper.Tell("unlock %s", name)
		require.Contains(t, sleeper.Hear("released "+name), redislock.ErrNotHeld.Error())
		require.Equal(t, next.Value(), client.Get(ctx, "key").Val())
		require.NoError(t, next.Err())
		require.NoError(t, next.Unlock())
		return asleep
	})
	harness.RequireClean(t, client)
}
