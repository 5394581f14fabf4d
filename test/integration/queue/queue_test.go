package queue

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// Without any event or message, the key of a dead holder is taken over within
// milliseconds of its expiry.
func TestDeadHoldersLeaseIsTakenOverWhenItEnds(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Server.Set("key", "a holder that died"))
		b.Server.SetTTL("key", 31*time.Second)
		start := time.Now()
		l := b.Manager.Lock(ctx, "key", 40*time.Second)
		require.NoError(t, l.Wait().Err)
		require.WithinDuration(t, start.Add(31*time.Second), time.Now(), 5*time.Millisecond)
		require.NoError(t, l.Unlock())
	})
}

// bsm/redislock #74: a wait is not capped by the TTL.
func TestWaitIsNotTiedToTheTTL(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Manager, "key", time.Hour)
		waiter := b.Manager.Lock(ctx, "key", time.Second)
		time.Sleep(10 * time.Minute)
		require.NoError(t, holder.Unlock())
		released := time.Now()
		r := waiter.Wait()
		require.NoError(t, r.Err)
		require.Equal(t, released, time.Now(), "the reply to the release made it the holder")
		require.WithinDuration(t, time.Now().Add(time.Second), r.ValidUntil, 20*time.Millisecond)
		require.NoError(t, waiter.Unlock())
	})
}

// A holder with a long lease hands the lock to one with a short lease, which dies. The waiters behind it do not wait
// for the end of the long lease. Keyspace events are off, because a manager that is refused them looks at the line when
// it asks again.
func TestShortLeaseInAQueueOfLongLeases(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other, err := redislock.NewLockManager(b.Client, redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
		require.NoError(t, err)
		holder := harness.Acquire(t, b.Manager, "key", time.Hour)
		short := b.Manager.Lock(ctx, "key", time.Second)
		synctest.Wait()
		behind := other.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Minute)
		require.NoError(t, holder.Unlock())
		require.NoError(t, short.Wait().Err) // and is never released
		start := time.Now()
		require.NoError(t, behind.Wait().Err)
		require.LessOrEqual(t, time.Since(start), 2*time.Second)
		require.NoError(t, behind.Unlock())
		require.NoError(t, other.Close())
	})
}

// Likewise where the manager of those behind has looked after the line before, when all
// leases in it were long.
func TestLaterHolderWithAShortLeaseIsReplacedInTime(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other, err := redislock.NewLockManager(b.Client, redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
		require.NoError(t, err)
		holder := harness.Acquire(t, b.Manager, "key", time.Hour)
		first := other.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Minute)
		short := b.Manager.Lock(ctx, "key", time.Second)
		time.Sleep(time.Millisecond) // the server's clock tells them apart
		behind := other.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Minute)
		require.NoError(t, holder.Unlock())
		harness.Serve(t, first)
		require.NoError(t, short.Wait().Err) // and is never released
		start := time.Now()
		require.NoError(t, behind.Wait().Err)
		require.LessOrEqual(t, time.Since(start), 2*time.Second)
		require.NoError(t, behind.Unlock())
		require.NoError(t, other.Close())
	})
}

// G11: one look a second, as this server has no keyspace events, however many wait.
func TestIdleWaitersSendFewRequests(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Manager, "key", 30*time.Second, redislock.WithAutoRenew(time.Hour))
		var parked []*redislock.Lock
		for range 500 {
			parked = append(parked, b.Manager.Lock(ctx, "key", 30*time.Second))
		}
		synctest.Wait()
		before := b.Server.CommandCount()
		time.Sleep(10 * time.Minute)
		// Commands inside scripts count too: ten in a look, and six to notify the holder; three in a renewal,
		// after which the holder's connection for notifications is probed; and two in a probe of the subscription.
		looks, notices, renewals, pings, probes := 10*60, 10*60/10, 10*60/10, 10*60/3, 10*60/10
		// This server has no CONFIG. It is asked for it again, ever more rarely, and the line
		// is looked after then.
		again := 10*60/30 + 5
		descriptions := 10 + 1 // of the holder, once a minute
		require.LessOrEqual(t, b.Server.CommandCount()-before, looks*10+notices*6+renewals*(4+1)+pings+probes*3+again*12+descriptions*5)
		require.NoError(t, holder.Unlock())
		for _, l := range parked {
			require.NoError(t, l.Wait().Err)
			require.NoError(t, l.Unlock())
		}
	})
}

// Those who stand in the line wait for a Redis that is not ready to serve.
func TestWaitersSurviveALoadingRedis(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Server.Set("key", "a holder that died"))
		b.Server.SetTTL("key", 2*time.Second)
		l := b.Manager.Lock(ctx, "key", 30*time.Second)
		time.Sleep(time.Second)
		b.Server.SetError("LOADING Redis is loading the dataset in memory")
		time.Sleep(time.Minute)
		b.Server.SetError("")
		start := time.Now()
		require.NoError(t, l.Wait().Err)
		require.LessOrEqual(t, time.Since(start), time.Second)
		require.NoError(t, l.Unlock())
	})
}

// And so does a new caller while Redis says that it will be ready: for as long as its context lasts.
func TestNewCallersSurviveAFailover(t *testing.T) {
	harness.SkipIfShort(t)
	for _, refusal := range []string{
		"LOADING Redis is loading the dataset in memory",
		"READONLY You can't write against a read only replica.",
		"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
		"CLUSTERDOWN The cluster is down",
	} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			b.Server.SetError(refusal)
			short, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			impatient := b.Manager.Lock(short, "key", 30*time.Second)
			long, cancel := context.WithTimeout(ctx, time.Hour)
			defer cancel()
			l := b.Manager.Lock(long, "key", 30*time.Second)
			r := impatient.Wait()
			require.ErrorIs(t, r.Err, context.DeadlineExceeded)
			require.ErrorContains(t, r.Err, refusal)
			require.Equal(t, time.Minute, r.Waited)
			b.Server.SetError("")
			start := time.Now()
			require.NoError(t, l.Wait().Err)
			require.LessOrEqual(t, time.Since(start), time.Second)
			require.NoError(t, l.Unlock())
		})
	}
}

// A caller of TryLock finds that the key was freed unannounced, and makes the
// first in line the holder: that one is told there and then.
func TestWaiterGrantedByATryLockIsNotifiedImmediately(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Server.Set("key", "foreign"))
		b.Server.SetTTL("key", time.Hour)
		l := b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(10 * time.Second)
		b.Server.Del("key")
		_, err := b.Manager.TryLock(ctx, "key", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		start := time.Now()
		require.NoError(t, l.Wait().Err)
		require.Equal(t, start, time.Now())
		require.NoError(t, l.Unlock())
	})
}

// A grant whose message was lost is found by the next waiter that looks, even if it is not first in line.
func TestRecheckFindsAnotherLocalWaitersGrant(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Server.Set("key", "foreign"))
		b.Server.SetTTL("key", time.Second)
		first := b.Manager.Lock(ctx, "key", time.Minute)
		second := b.Manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		queue := protocol.KeysOf("key").Queue
		members, err := b.Client.ZRange(ctx, queue, 0, -1).Result()
		require.NoError(t, err)
		require.Len(t, members, 2)
		require.NoError(t, b.Client.ZRem(ctx, queue, members[1]).Err())
		require.NoError(t, b.Server.Set("key", second.Value()))
		b.Server.SetTTL("key", time.Minute)
		start := time.Now()
		require.NoError(t, second.Wait().Err)
		require.LessOrEqual(t, time.Since(start), 1100*time.Millisecond)
		require.NoError(t, second.Unlock())
		require.NoError(t, first.Wait().Err)
		require.NoError(t, first.Unlock())
	})
}

// Without a subscription nobody can be handed the lock; but nobody hangs.
func TestWaitersGetTheLockWithoutASubscription(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		b.Deaf.Store(true)
		require.NoError(t, b.Server.Set("key", "a holder that died"))
		b.Server.SetTTL("key", 5*time.Second)
		first := b.Manager.Lock(ctx, "key", time.Minute)
		second := b.Manager.Lock(ctx, "key", time.Minute)
		start := time.Now()
		require.NoError(t, first.Wait().Err)
		require.LessOrEqual(t, time.Since(start), 6*time.Second+100*time.Millisecond)
		start = time.Now()
		require.NoError(t, first.Unlock())
		require.NoError(t, second.Wait().Err)
		require.LessOrEqual(t, time.Since(start), time.Second+100*time.Millisecond)
		require.NoError(t, second.Unlock())
	})
}

// The key was freed unannounced, and the one who comes last in the line looks
// first: the lock goes to the one who came first all the same.
func TestRecheckDoesNotJumpTheQueue(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other, err := redislock.NewLockManager(b.Client)
		require.NoError(t, err)
		require.NoError(t, b.Server.Set("key", "foreign"))
		b.Server.SetTTL("key", time.Hour)
		first := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		last := other.Lock(ctx, "key", time.Second) // looks every second
		time.Sleep(10 * time.Second)
		b.Server.Del("key")
		start := time.Now()
		require.NoError(t, first.Wait().Err)
		require.LessOrEqual(t, time.Since(start), 1100*time.Millisecond)
		require.Zero(t, last.Token())
		require.NoError(t, first.Unlock())
		require.NoError(t, last.Wait().Err)
		require.NoError(t, last.Unlock())
		require.NoError(t, other.Close())
	})
}

// A waiter whose connection was down when its turn came was skipped. It is back
// in its place with its connection.
func TestWaiterSkippedWhileItsConnectionWasDown(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, err := redislock.NewLockManager(b.Client, redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
		require.NoError(t, err)
		holder := harness.Acquire(t, b.Manager, "key", time.Hour)
		waiter := m.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		b.Deafen()
		time.Sleep(time.Second)
		require.NoError(t, holder.Unlock())
		require.False(t, b.Server.Exists("key"), "handed to one who cannot hear")
		b.Deaf.Store(false)
		start := time.Now()
		require.NoError(t, waiter.Wait().Err)
		require.LessOrEqual(t, time.Since(start), time.Second)
		require.NoError(t, waiter.Unlock())
		require.NoError(t, m.Close())
	})
}

// Who leaves the line of a key that a foreign program holds leaves nothing, but
// for the fence of all keys.
func TestLastWaiterToLeaveCleansUpTheQueue(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Server.Set("key", "foreign"))
		l := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		left := func() []string {
			return slices.DeleteFunc(b.Keys(), func(key string) bool { return key == protocol.FenceKey })
		}
		require.Len(t, left(), 3)
		require.NoError(t, l.Unlock())
		require.Equal(t, []string{"key"}, left())
	})
}

// Redis has lost the line, and others have begun a new one: those of the old are
// back ahead of them, in their old order, when one of them has looked.
func TestLostQueueIsRebuilt(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other, err := redislock.NewLockManager(b.Client)
		require.NoError(t, err)
		require.NoError(t, b.Server.Set("key", "foreign"))
		b.Server.SetTTL("key", 5*time.Second)
		line := []*redislock.Lock{b.Manager.Lock(ctx, "key", time.Hour), b.Manager.Lock(ctx, "key", time.Hour)}
		time.Sleep(2 * time.Second)
		b.Server.FlushAll()
		require.NoError(t, b.Server.Set("key", "foreign"))
		b.Server.SetTTL("key", time.Hour)
		line = append(line, other.Lock(ctx, "key", time.Hour))
		time.Sleep(5 * time.Second)
		queue := protocol.KeysOf("key").Queue
		members, err := b.Client.ZRange(ctx, queue, 0, -1).Result()
		require.NoError(t, err)
		require.Len(t, members, len(line))
		for i, l := range line {
			require.Contains(t, members[i], l.Value())
		}
		for _, l := range line {
			require.NoError(t, l.Unlock())
		}
		require.NoError(t, other.Close())
	})
}

// A line outlives the looks that those who stand in it take after it, however long
// they wait.
func TestQueueDoesNotExpireWhileWaitersRecheck(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		const ttl = 10 * time.Second
		holder := harness.Acquire(t, b.Manager, "key", ttl, redislock.WithAutoRenew(time.Hour))
		waiting := b.Manager.Lock(ctx, "key", ttl)
		synctest.Wait()
		for range 100 {
			time.Sleep(3 * time.Second)
			for _, key := range b.Keys() {
				if key != "key" && key != protocol.FenceKey && key != protocol.DescriptionOf("key", "") {
					rest := b.Server.TTL(key)
					require.Greater(t, rest, 39*time.Second, "%s: too near to the next look", key)
					require.LessOrEqual(t, rest, ttl+time.Minute, key)
				}
			}
		}
		require.Len(t, b.Keys(), 5)
		require.NoError(t, holder.Unlock())
		require.NoError(t, waiting.Wait().Err)
		require.NoError(t, waiting.Unlock())
	})
}

// The same holds for a line that is never empty, but in which no waiter stays long enough to look.
func TestBusyQueueDoesNotExpire(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var callers sync.WaitGroup
		end := time.Now().Add(time.Minute)
		for range 4 {
			callers.Go(func() {
				m, err := redislock.NewLockManager(b.Client, redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
				require.NoError(t, err)
				for time.Now().Before(end) {
					l := harness.Acquire(t, m, "key", time.Second)
					time.Sleep(50 * time.Millisecond)
					require.NoError(t, l.Unlock())
				}
				require.NoError(t, m.Close())
			})
		}
		left := time.Hour
		for time.Sleep(time.Second); time.Now().Before(end.Add(-time.Second)); time.Sleep(time.Second) {
			left = min(left, b.Server.TTL(protocol.KeysOf("key").Queue))
		}
		callers.Wait()
		require.Greater(t, left, 20*time.Second)
	})
}
