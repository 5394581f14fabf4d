package integration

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
)

// Without any event or message, the key of a dead holder is taken over within
// milliseconds of its expiry.
func TestDeadHoldersLeaseIsTakenOverWhenItEnds(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		require.NoError(t, b.server.Set("key", "a holder that died"))
		b.server.SetTTL("key", 31*time.Second)
		start := time.Now()
		l := b.manager.Lock(ctx, "key", 40*time.Second)
		require.NoError(t, l.Wait().Err)
		require.WithinDuration(t, start.Add(31*time.Second), time.Now(), 5*time.Millisecond)
		require.NoError(t, l.Unlock())
	})
}

// bsm/redislock #74: a wait is not capped by the TTL.
func TestWaitIsNotTiedToTheTTL(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		holder := acquire(t, b.manager, "key", time.Hour)
		waiter := b.manager.Lock(ctx, "key", time.Second)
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
func TestShortLeaseInALineOfLongOnes(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		other, err := redislock.NewLockManager(b.client, redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
		require.NoError(t, err)
		holder := acquire(t, b.manager, "key", time.Hour)
		short := b.manager.Lock(ctx, "key", time.Second)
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
func TestShortLeaseThatCameLater(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		other, err := redislock.NewLockManager(b.client, redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
		require.NoError(t, err)
		holder := acquire(t, b.manager, "key", time.Hour)
		first := other.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Minute)
		short := b.manager.Lock(ctx, "key", time.Second)
		time.Sleep(time.Millisecond) // the server's clock tells them apart
		behind := other.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Minute)
		require.NoError(t, holder.Unlock())
		serve(t, first)
		require.NoError(t, short.Wait().Err) // and is never released
		start := time.Now()
		require.NoError(t, behind.Wait().Err)
		require.LessOrEqual(t, time.Since(start), 2*time.Second)
		require.NoError(t, behind.Unlock())
		require.NoError(t, other.Close())
	})
}

// G11: one look per lease, however many wait.
func TestParkedWaitersAreQuiet(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		holder := acquire(t, b.manager, "key", 30*time.Second, redislock.WithAutoRenew(time.Hour))
		var parked []*redislock.Lock
		for range 500 {
			parked = append(parked, b.manager.Lock(ctx, "key", 30*time.Second))
		}
		synctest.Wait()
		before := b.server.CommandCount()
		time.Sleep(10 * time.Minute)
		// Commands inside scripts count too: ten in a look, and then five to notify the holder; three in a renewal,
		// after which the holder's connection for notifications is probed; and two in a probe of the subscription.
		looks, renewals, pings, probes := 10*60/30, 10*60/10, 10*60/3, 10*60/10
		// This server has no CONFIG. It is asked for it again, ever more rarely, and the line
		// is looked after then.
		again := 10*60/30 + 5
		require.LessOrEqual(t, b.server.CommandCount()-before, looks*(11+6)+renewals*(4+1)+pings+probes*3+again*12)
		require.NoError(t, holder.Unlock())
		for _, l := range parked {
			require.NoError(t, l.Wait().Err)
			require.NoError(t, l.Unlock())
		}
	})
}

// Those who stand in the line wait for a Redis that is not ready to serve.
func TestWaitersOutlastALoadingRedis(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		require.NoError(t, b.server.Set("key", "a holder that died"))
		b.server.SetTTL("key", 2*time.Second)
		l := b.manager.Lock(ctx, "key", 30*time.Second)
		time.Sleep(time.Second)
		b.server.SetError("LOADING Redis is loading the dataset in memory")
		time.Sleep(time.Minute)
		b.server.SetError("")
		start := time.Now()
		require.NoError(t, l.Wait().Err)
		require.LessOrEqual(t, time.Since(start), time.Second)
		require.NoError(t, l.Unlock())
	})
}

// And so does a new caller while Redis says that it will be ready: for as long as its context lasts.
func TestNewCallersOutlastAFailover(t *testing.T) {
	for _, refusal := range []string{
		"LOADING Redis is loading the dataset in memory",
		"READONLY You can't write against a read only replica.",
		"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
		"CLUSTERDOWN The cluster is down",
	} {
		inBubble(t, func(t *testing.T, b *bubble) {
			b.server.SetError(refusal)
			short, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			impatient := b.manager.Lock(short, "key", 30*time.Second)
			long, cancel := context.WithTimeout(ctx, time.Hour)
			defer cancel()
			l := b.manager.Lock(long, "key", 30*time.Second)
			r := impatient.Wait()
			require.ErrorIs(t, r.Err, context.DeadlineExceeded)
			require.ErrorContains(t, r.Err, refusal)
			require.Equal(t, time.Minute, r.Waited)
			b.server.SetError("")
			start := time.Now()
			require.NoError(t, l.Wait().Err)
			require.LessOrEqual(t, time.Since(start), time.Second)
			require.NoError(t, l.Unlock())
		})
	}
}

// A caller of TryLock finds that the key was freed unannounced, and makes the
// first in line the holder: that one is told there and then.
func TestWaiterServedByATryLockIsToldAtOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		require.NoError(t, b.server.Set("key", "foreign"))
		b.server.SetTTL("key", time.Hour)
		l := b.manager.Lock(ctx, "key", time.Minute)
		time.Sleep(10 * time.Second)
		b.server.Del("key")
		_, err := b.manager.TryLock(ctx, "key", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		start := time.Now()
		require.NoError(t, l.Wait().Err)
		require.Equal(t, start, time.Now())
		require.NoError(t, l.Unlock())
	})
}

// A grant whose message was lost is found by the next waiter that looks, even if it is not first in line.
func TestLookFindsTheGrantOfANeighbour(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		require.NoError(t, b.server.Set("key", "foreign"))
		b.server.SetTTL("key", time.Second)
		first := b.manager.Lock(ctx, "key", time.Minute)
		second := b.manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		queue := protocol.KeysOf("key").Queue
		members, err := b.client.ZRange(ctx, queue, 0, -1).Result()
		require.NoError(t, err)
		require.Len(t, members, 2)
		require.NoError(t, b.client.ZRem(ctx, queue, members[1]).Err())
		require.NoError(t, b.server.Set("key", second.Value()))
		b.server.SetTTL("key", time.Minute)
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
	inBubble(t, func(t *testing.T, b *bubble) {
		b.deaf.Store(true)
		require.NoError(t, b.server.Set("key", "a holder that died"))
		b.server.SetTTL("key", 5*time.Second)
		first := b.manager.Lock(ctx, "key", time.Minute)
		second := b.manager.Lock(ctx, "key", time.Minute)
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
func TestWhoLooksFirstDoesNotPassTheLine(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		other, err := redislock.NewLockManager(b.client)
		require.NoError(t, err)
		require.NoError(t, b.server.Set("key", "foreign"))
		b.server.SetTTL("key", time.Hour)
		first := b.manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		last := other.Lock(ctx, "key", time.Second) // looks every second
		time.Sleep(10 * time.Second)
		b.server.Del("key")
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
	inBubble(t, func(t *testing.T, b *bubble) {
		m, err := redislock.NewLockManager(b.client, redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
		require.NoError(t, err)
		holder := acquire(t, b.manager, "key", time.Hour)
		waiter := m.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		b.deafen()
		time.Sleep(time.Second)
		require.NoError(t, holder.Unlock())
		require.False(t, b.server.Exists("key"), "handed to one who cannot hear")
		b.deaf.Store(false)
		start := time.Now()
		require.NoError(t, waiter.Wait().Err)
		require.LessOrEqual(t, time.Since(start), time.Second)
		require.NoError(t, waiter.Unlock())
		require.NoError(t, m.Close())
	})
}

// Who leaves the line of a key that a foreign program holds leaves nothing, but
// for the fence of all keys.
func TestLastToLeaveTheLineClearsUp(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		require.NoError(t, b.server.Set("key", "foreign"))
		l := b.manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		left := func() []string {
			return slices.DeleteFunc(b.keys(), func(key string) bool { return key == protocol.FenceKey })
		}
		require.Len(t, left(), 3)
		require.NoError(t, l.Unlock())
		require.Equal(t, []string{"key"}, left())
	})
}

// Redis has lost the line, and others have begun a new one: those of the old are
// back ahead of them, in their old order, when one of them has looked.
func TestLineThatWasLostIsFormedAgain(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		other, err := redislock.NewLockManager(b.client)
		require.NoError(t, err)
		require.NoError(t, b.server.Set("key", "foreign"))
		b.server.SetTTL("key", 5*time.Second)
		line := []*redislock.Lock{b.manager.Lock(ctx, "key", time.Hour), b.manager.Lock(ctx, "key", time.Hour)}
		time.Sleep(2 * time.Second)
		b.server.FlushAll()
		require.NoError(t, b.server.Set("key", "foreign"))
		b.server.SetTTL("key", time.Hour)
		line = append(line, other.Lock(ctx, "key", time.Hour))
		time.Sleep(5 * time.Second)
		queue := protocol.KeysOf("key").Queue
		members, err := b.client.ZRange(ctx, queue, 0, -1).Result()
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
func TestLineIsKeptWhileItIsLookedAfter(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		const ttl = 10 * time.Second
		holder := acquire(t, b.manager, "key", ttl, redislock.WithAutoRenew(time.Hour))
		waiting := b.manager.Lock(ctx, "key", ttl)
		synctest.Wait()
		for range 100 {
			time.Sleep(3 * time.Second)
			for _, key := range b.keys() {
				if key != "key" && key != protocol.FenceKey {
					rest := b.server.TTL(key)
					require.Greater(t, rest, 39*time.Second, "%s: too near to the next look", key)
					require.LessOrEqual(t, rest, ttl+time.Minute, key)
				}
			}
		}
		require.Len(t, b.keys(), 4)
		require.NoError(t, holder.Unlock())
		require.NoError(t, waiting.Wait().Err)
		require.NoError(t, waiting.Unlock())
	})
}

// The same holds for a line that is never empty, but in which no waiter stays long enough to look.
func TestLineThatAlwaysMovesIsKept(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		var callers sync.WaitGroup
		end := time.Now().Add(time.Minute)
		for range 4 {
			callers.Go(func() {
				m, err := redislock.NewLockManager(b.client, redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
				require.NoError(t, err)
				for time.Now().Before(end) {
					l := acquire(t, m, "key", time.Second)
					time.Sleep(50 * time.Millisecond)
					require.NoError(t, l.Unlock())
				}
				require.NoError(t, m.Close())
			})
		}
		left := time.Hour
		for time.Sleep(time.Second); time.Now().Before(end.Add(-time.Second)); time.Sleep(time.Second) {
			left = min(left, b.server.TTL(protocol.KeysOf("key").Queue))
		}
		callers.Wait()
		require.Greater(t, left, 20*time.Second)
	})
}
