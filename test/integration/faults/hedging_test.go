package faults

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// What is sent again over another connection, because the first is silent, and what
// becomes of the first when it comes after all. A request is late by more than a
// stall (250 ms), and by less than the client's time-out (3 s), which so has no part
// in it.

// heldElsewhere has another process hold the key, and the first one know of it: its next
// call joins the line straight away.
func heldElsewhere(t *testing.T, b, other *harness.Bubble, key string) *redislock.Lock {
	t.Helper()
	holder := harness.Acquire(t, other.Manager, key, time.Hour)
	_, err := b.Manager.TryLock(ctx, key, time.Hour)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	return holder
}

func TestAcquireSurvivesAStalledConnection(t *testing.T) {
	for name, f := range map[string]harness.Fate{
		"request": {Before: harness.Lateness},
		"answer":  {After: harness.Lateness},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				w := harness.NewWire(b)
				require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
				start := time.Now()
				w.Next.Store(&f)
				l := harness.Acquire(t, b.Manager, "key", time.Minute)
				require.Less(t, time.Since(start), 300*time.Millisecond, "waits for the client's time-out")
				require.LessOrEqual(t, time.Until(l.ValidUntil()), b.Server.TTL("key"))
				require.NoError(t, l.Unlock())
				require.False(t, b.Server.Exists("key"))

				next := harness.Acquire(t, b.Manager, "key", time.Hour)
				time.Sleep(harness.Lateness) // the first is carried out, or answered
				require.NoError(t, next.Err())
				require.NoError(t, next.Unlock())
				synctest.Wait()
				require.False(t, b.Server.Exists("key"), "the late one has taken the key")
			})
		})
	}
}

// A connection that swallows everything, while new ones would work: the renewal
// goes over another.
func TestRenewalSurvivesADeadConnection(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		l := harness.Acquire(t, b.Manager, "key", 3*time.Second, redislock.WithAutoRenew(time.Hour))
		confirmed := l.ValidUntil()
		w.Next.Store(&harness.Fate{Before: harness.Lateness})
		time.Sleep(1500 * time.Millisecond) // the renewal falls into it
		require.Nil(t, w.Next.Load())
		require.Greater(t, l.ValidUntil(), confirmed, "waits for the client's time-out")
		time.Sleep(10 * time.Second)
		require.NoError(t, l.Err())
		require.NoError(t, l.Unlock())
	})
}

// Likewise one who has to wait, behind a holder who lets go meanwhile.
func TestQueueJoinSurvivesAStalledConnection(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		other := b.Another(t)
		holder := heldElsewhere(t, b, other, "key")
		w.Next.Store(&harness.Fate{Before: harness.Lateness})
		first, second := b.Manager.Lock(ctx, "key", time.Minute), b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(300 * time.Millisecond)
		require.Equal(t, 2, harness.Waiters(t, b.Client, "key"))
		require.NoError(t, holder.Unlock())
		require.NoError(t, first.Wait().Err)
		require.Zero(t, second.Token(), "overtook the call before it")
		require.NoError(t, first.Unlock())
		harness.Serve(t, second)
	})
}

// A request that is carried out when its caller has long been served, and has gone,
// leaves nothing: neither the key nor a place in the line.
func TestRequestArrivesAfterItsCallerCancelled(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		other := b.Another(t)
		require.NoError(t, harness.Acquire(t, b.Manager, "free", time.Hour).Unlock())
		w.Next.Store(&harness.Fate{Before: harness.Lateness})
		require.NoError(t, harness.Acquire(t, b.Manager, "free", time.Hour).Unlock())

		holder := heldElsewhere(t, b, other, "taken")
		w.Next.Store(&harness.Fate{Before: harness.Lateness})
		l := b.Manager.Lock(ctx, "taken", time.Hour)
		time.Sleep(300 * time.Millisecond)
		require.NoError(t, holder.Unlock())
		harness.Serve(t, l)
		holder = harness.Acquire(t, other.Manager, "taken", time.Hour)

		time.Sleep(2 * harness.Lateness)
		require.False(t, b.Server.Exists("free"), "the key is taken for nobody")
		require.Zero(t, harness.Waiters(t, b.Client, "taken"), "somebody stands in line who has gone")
		require.NoError(t, holder.Unlock())
	})
}

// A waiter lost its place, and its first request, which comes late, gives it the last one: it goes back to its own.
// Keyspace events are off, because a manager that is refused them looks at the line when it asks again.
func TestLateJoinKeepsTheQueuePosition(t *testing.T) {
	b := &harness.Bubble{Own: []redislock.Option{redislock.WithKeyspaceEvents(redislock.KeyspaceOff)}}
	harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		other := b.Another(t)
		holder := heldElsewhere(t, b, other, "key")
		w.Next.Store(&harness.Fate{Before: harness.Lateness})
		first := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(harness.Lateness - 500*time.Millisecond) // it looks no more before the lease ends
		require.Equal(t, 1, harness.Waiters(t, b.Client, "key"))
		second := other.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()

		queue := protocol.KeysOf("key").Queue
		line, err := b.Server.ZMembers(queue)
		require.NoError(t, err)
		require.Contains(t, line[0], first.Value())
		_, err = b.Server.ZRem(queue, line[0])
		require.NoError(t, err)
		time.Sleep(harness.Lateness)
		require.Equal(t, 2, harness.Waiters(t, b.Client, "key"))
		require.NoError(t, holder.Unlock())
		require.NoError(t, first.Wait().Err)
		require.Zero(t, second.Token(), "overtook the one before it")
		require.NoError(t, first.Unlock())
		harness.Serve(t, second)
	})
}

// The late answer comes amid the release, which has not been carried out yet: what
// has to be cleaned up after that must not get ahead of it, or Unlock would be told
// that the lock was lost.
func TestLateReplyDuringRelease(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		other := b.Another(t)
		holder := heldElsewhere(t, b, other, "key")
		require.NoError(t, holder.Unlock())
		w.Next.Store(&harness.Fate{Before: harness.Lateness})
		start := time.Now()
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		time.Sleep(harness.Lateness - 100*time.Millisecond - time.Since(start))
		w.Next.Store(&harness.Fate{Before: 200 * time.Millisecond}) // less than a stall, so that it is sent once
		require.NoError(t, l.Unlock())
		require.Equal(t, harness.Lateness+100*time.Millisecond, time.Since(start), "the late answer came amid the release")
		time.Sleep(time.Second)
		require.False(t, b.Server.Exists("key"))
	})
}

// Redis as a whole stands still: each request is sent three times, and no more until
// the client's time-out.
func TestRequestsDoNotPileUpWhileRedisHangs(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		warm := harness.Acquire(t, b.Manager, "warm", time.Minute)
		synctest.Wait() // for the directory: there is one connection then
		require.NoError(t, warm.Unlock())
		var sent atomic.Int32
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if !harness.IsGreeting(cmds) && !harness.IsScript(cmds[0], "scout.lua") {
				sent.Add(1)
			}
			return next(ctx, cmds)
		}))
		b.Frozen.Store(true)
		l := b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(harness.Lateness)
		require.EqualValues(t, 3, sent.Load())
		b.Frozen.Store(false)
		require.NoError(t, l.Wait().Err)
		require.NoError(t, l.Unlock())
		require.False(t, b.Server.Exists("key"))
	})
}

// A lock was lost, and its caller knows. Its first request, which comes late, takes the key
// once more: it is given back, as nobody would release it.
func TestLateAcquireOfALostLockLeavesNothing(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		w.Next.Store(&harness.Fate{Before: harness.Lateness})
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		b.Server.Del("key")
		require.ErrorIs(t, l.Extend(ctx, time.Hour), redislock.ErrLost)
		time.Sleep(2 * harness.Lateness)
		require.False(t, b.Server.Exists("key"), "taken for a lock that was lost")
	})
}

// Redis could not be told that a waiter has left, and hands the key over to it. The answer
// that tells so is late, after that of another copy of the release: the key is given back
// all the same, and the next one gets it.
func TestLateReplyToAHandoverToACancelledWaiter(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		const ttl = 10 * time.Second
		w := harness.NewWire(b)
		holder := harness.Acquire(t, b.Manager, "warm", time.Hour)
		next := b.Manager.Lock(ctx, "warm", time.Hour)
		synctest.Wait()
		require.NoError(t, holder.Unlock()) // Redis has the script from here on
		harness.Serve(t, next)

		holder = harness.Acquire(t, b.Manager, "key", time.Hour)
		leaving, cancel := context.WithCancel(ctx)
		gone := b.Manager.Lock(leaving, "key", ttl)
		time.Sleep(time.Second)
		next = b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		w.BreakReleases(2 * ttl)
		cancel()
		require.ErrorIs(t, gone.Wait().Err, context.Canceled)
		time.Sleep(3 * ttl)
		require.Equal(t, 2, harness.Waiters(t, b.Client, "key"), "the place was to be left behind")

		w.Next.Store(&harness.Fate{After: time.Second})
		require.NoError(t, holder.Unlock())
		harness.RequireTakesAtMost(t, 2*time.Second, func() { require.NoError(t, next.Wait().Err) })
		require.NoError(t, next.Unlock())
	})
}
