package faults

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// Time and again all connections go silent, and new ones work at once. Those that are
// silent keep a place, some for ever, and yet all is sent.
func TestStalledConnectionsDoNotBlockGrantMessages(t *testing.T) {
	harness.SkipIfShort(t)
	harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
		renewed := harness.Acquire(t, b.Manager, "renewed", 3*time.Second, redislock.WithAutoRenew(time.Hour))
		for outage := range 20 {
			b.Silence()
			l := b.Manager.Lock(ctx, fmt.Sprint("key", outage), time.Hour)
			r := l.Wait()
			require.NoError(t, r.Err)
			require.Less(t, r.Waited, time.Second, "outage %d", outage)
			time.Sleep(300 * time.Millisecond)
			require.NoError(t, renewed.Err(), "outage %d", outage)
		}
		_ = b.Manager.Close()
		b.End(t)
		b.Begin(t)
	})
}

// A connection swallows a release: it goes over another one, and whoever waits, here or
// elsewhere, does not wait for the lease to end.
func TestReleaseSurvivesAStalledConnection(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		l := harness.Acquire(t, b.Manager, "free", time.Hour)
		b.Silence()
		harness.RequireTakesAtMost(t, time.Second, func() { require.NoError(t, l.Unlock()) })
		require.False(t, b.Server.Exists("free"))

		l = harness.Acquire(t, b.Manager, "awaited elsewhere", time.Hour)
		elsewhere := other.Manager.Lock(ctx, "awaited elsewhere", time.Hour)
		synctest.Wait()
		b.Silence()
		harness.RequireTakesAtMost(t, time.Second, func() { require.NoError(t, l.Unlock()) })
		require.NoError(t, elsewhere.Wait().Err)
		require.NoError(t, elsewhere.Unlock())

		l = harness.Acquire(t, b.Manager, "awaited", time.Hour)
		elsewhere = other.Manager.Lock(ctx, "awaited", time.Hour)
		synctest.Wait()
		here := b.Manager.Lock(ctx, "awaited", time.Hour)
		synctest.Wait()
		b.Silence()
		harness.RequireTakesAtMost(t, time.Second, func() { require.NoError(t, l.Unlock()) })
		require.NoError(t, elsewhere.Wait().Err)
		require.NoError(t, elsewhere.Unlock())
		harness.RequireTakesAtMost(t, 10*time.Second, func() { require.NoError(t, here.Wait().Err) })
		require.NoError(t, here.Unlock())
	})
}

// The answer to a release is late, and so is the news in it that the next one here has
// the lock.
func TestGrantInALateReleaseReply(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		next := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		w.Next.Store(&harness.Fate{After: harness.Lateness})
		harness.RequireTakesAtMost(t, time.Second, func() { require.NoError(t, l.Unlock()) })
		harness.RequireTakesAtMost(t, time.Second, func() { require.NoError(t, next.Wait().Err) })
		time.Sleep(2 * harness.Lateness)
		require.NoError(t, next.Err())
		require.NoError(t, next.Unlock())
		require.False(t, b.Server.Exists("key"))
	})
}

// A copy of a release by a value of the caller's choice might release the next lock that
// goes by it.
func TestReleaseWithACustomValueIsSentOnce(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		l := harness.Acquire(t, b.Manager, "key", time.Hour, redislock.WithValue("mine"))
		w.Next.Store(&harness.Fate{Before: harness.Lateness})
		require.NoError(t, l.Unlock())
		next := harness.Acquire(t, b.Manager, "key", time.Hour, redislock.WithValue("mine"))
		time.Sleep(2 * harness.Lateness)
		require.NoError(t, next.Extend(ctx, time.Hour), "a late release took the next lock away")
		require.NoError(t, next.Unlock())
	})
}

// Unlock has given up, and the next call here on the same key does not wait for the
// lease of the lock before it.
func TestNextLockAfterAnUnlockThatGaveUp(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		b.Frozen.Store(true)
		require.ErrorContains(t, l.Unlock(), "no answer from Redis")
		next := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		b.Frozen.Store(false)
		harness.RequireTakesAtMost(t, 10*time.Second, func() { require.NoError(t, next.Wait().Err) })
		require.NoError(t, next.Unlock())
	})
}

// The process may end as soon as Close returns. So Close sends the release of an acquire that is still unanswered.
func TestCloseReleasesWhatAnUnansweredAcquireMayTake(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		releases := b.SwallowPipelines()
		b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		require.ErrorContains(t, b.Manager.Close(), "no answer from Redis")
		require.EqualValues(t, 1, releases.Load())
		time.Sleep(3 * time.Minute)
		require.False(t, b.Server.Exists("key"))
	})
}

// TryLock gave up, and the manager was closed, while Redis stood still: what it has
// sent is carried out later, and undone, also if the process has ended by then.
func TestTryLockThatGaveUpLeavesNothing(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	for name, ends := range map[string]bool{"process lives on": false, "process ends": true} {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t)
			observer, client := server.Client(nil), server.Client(nil)
			endProcess := redistest.Closer(client)
			m := harness.NewManager(t, client)
			require.NoError(t, harness.Acquire(t, m, "warm", time.Minute).Unlock())
			openConnections(t, client, 8) // the release needs one, even if the machine stalls and copies take others
			server.Freeze()
			within, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			_, err := m.TryLock(within, "key", time.Hour)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorContains(t, m.Close(), "no answer from Redis")
			if ends {
				endProcess()
			}
			server.Thaw()
			time.Sleep(50 * time.Millisecond) // all has been carried out that there is
			harness.RequireClean(t, observer)
			harness.RequireNoGoroutines(t)
		})
	}
}

// Nothing is kept for ever by a connection that is silent, if the client is one whose
// time-outs can be changed.
func TestNoCallHangsOnStalledConnections(t *testing.T) {
	harness.SkipIfShort(t)
	harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
		if b.Wrapped && b.Client.Options().ReadTimeout == 0 {
			return
		}
		holder := harness.Acquire(t, b.Manager, "key", time.Hour)
		b.Manager.Lock(ctx, "key", time.Hour) // for a subscription
		synctest.Wait()
		b.Frozen.Store(true)
		b.Manager.Lock(ctx, "other", time.Hour)
		time.Sleep(20 * time.Second)
		require.LessOrEqual(t, b.Manager.Stats().Requests, 2*8+2, "what stands still piles up") // copies of two, and probes
		require.NoError(t, holder.Err())
		const inBubble = "synctest bubble" // other tests may have goroutines outside
		require.Contains(t, strings.Join(harness.Goroutines(), "\n"), inBubble)
		_ = b.Manager.Close()
		time.Sleep(time.Minute)
		require.NotContains(t, strings.Join(harness.Goroutines(), "\n"), inBubble)
	})
}

// An application has used several connections at a time, and all have gone silent since.
// A renewal is tried over one after the other.
func TestRenewalSurvivesManyStalledConnections(t *testing.T) {
	for connections, ttl := range map[int]time.Duration{
		4:  3 * time.Second,
		12: 10 * time.Second, // as many as the manager itself uses over a long way
	} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			l := harness.Acquire(t, b.Manager, "key", ttl, redislock.WithAutoRenew(time.Hour))
			time.Sleep(1500 * time.Millisecond) // what else is asked about a new lock would use up silent connections
			b.Delay.Store(int64(10 * time.Millisecond))
			var wg sync.WaitGroup
			for range connections {
				wg.Go(func() {
					pipe := b.Client.Pipeline()
					pipe.Get(ctx, "something")
					_, _ = pipe.Exec(ctx)
				})
			}
			wg.Wait()
			b.Delay.Store(0)
			b.Silence()
			time.Sleep(4 * ttl)
			require.NoError(t, l.Err(), "%d connections", connections)
			require.NoError(t, l.Unlock())
		})
	}
}

// The connection of the subscription breaks, and for a moment there is no other: the
// manager knows at once that it hears nothing, and is back soon.
func TestSubscriptionRecoversSoonAfterANetworkBlackhole(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		holder := harness.Acquire(t, other.Manager, "key", time.Hour)
		waiter := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		require.True(t, inside.Of(b.Manager).Listens("key"))

		b.Hole.Store(true)
		_ = b.Ear.Load().Conn.Close()
		time.Sleep(time.Millisecond)
		require.False(t, inside.Of(b.Manager).Listens("key"), "counts as up, and is not there")
		time.Sleep(50 * time.Millisecond)
		b.Hole.Store(false)
		time.Sleep(250 * time.Millisecond)
		require.True(t, inside.Of(b.Manager).Listens("key"))

		require.NoError(t, holder.Unlock())
		synctest.Wait()
		require.NotZero(t, waiter.Token())
		require.NoError(t, waiter.Unlock())
	})
}

// A waiter that lives was skipped: nobody was heard to listen for it. Its subscription
// is looked at, and made anew if it is silent.
func TestSkippedWaiterChecksItsSubscription(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Manager, "key", 5*time.Second)
		waiter := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		ear := b.Ear.Load()
		ear.Silent.Store(true)
		queue := protocol.KeysOf("key").Queue
		line, err := b.Server.ZMembers(queue)
		require.NoError(t, err)
		_, err = b.Server.ZRem(queue, line[0]) // as if skipped
		require.NoError(t, err)
		inside.Of(b.Manager).Recheck("key")
		time.Sleep(1200 * time.Millisecond)
		require.NotSame(t, ear, b.Ear.Load(), "the silent connection is trusted")
		require.True(t, inside.Of(b.Manager).Listens("key"))
		require.NoError(t, holder.Unlock())
		harness.Serve(t, waiter)
	})
}

// Who has waited in vain for a Redis that says nothing is not told that the key is taken.
func TestWaitTimeoutErrorReportsAnUnresponsiveRedis(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		b.Frozen.Store(true)
		_, err := b.Manager.Acquire(ctx, "key", time.Minute, redislock.WithWaitTimeout(2*time.Second))
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.ErrorContains(t, err, "no answer from Redis")
		b.Frozen.Store(false)
		time.Sleep(time.Minute) // the client gives up on its connections
	})
}

// openConnections leaves n idle connections in the client's pool for pipelines.
func openConnections(t *testing.T, client *redis.Client, n int) {
	t.Helper()
	var wg sync.WaitGroup
	for range n {
		wg.Go(func() {
			pipe := client.Pipeline()
			pipe.BLPop(ctx, 0, "connections")
			if _, err := pipe.Exec(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	harness.Eventually(t, "all are in use", func() bool {
		return client.InfoMap(ctx, "clients").Item("Clients", "blocked_clients") == fmt.Sprint(n)
	})
	require.NoError(t, client.RPush(ctx, "connections", make([]string, n)).Err())
	harness.Finish(t, &wg)
}
