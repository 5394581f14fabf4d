package integration

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// Only one caller of a manager asks for a key at a time, and the others are held back. The time limits hold for them
// too: they do not give up one after another.

// requireAllFailWithin lets many callers ask for one key, at once and then one by one. Each has to fail in time.
func requireAllFailWithin(t *testing.T, m *redislock.LockManager, limit time.Duration, cause string) {
	t.Helper()
	var callers sync.WaitGroup
	for i := range 100 {
		l, began := m.Lock(ctx, "key", time.Hour), time.Now()
		callers.Go(func() {
			assert.ErrorContains(t, l.Wait().Err, cause)
			assert.LessOrEqual(t, time.Since(began), limit, "caller %d", i)
		})
		if i >= 50 {
			time.Sleep(limit / 13)
		}
	}
	callers.Wait()
}

// refuseAll makes Redis answer all requests with an error.
func refuseAll(client *redis.Client, message string) {
	client.AddHook(pipelineHook(func(_ context.Context, cmds []redis.Cmder, _ redis.ProcessPipelineHook) error {
		for _, cmd := range cmds {
			cmd.SetErr(answer(message))
		}
		return answer(message)
	}))
}

const (
	outOfMemory = "OOM command not allowed when used memory > 'maxmemory'."
	readOnly    = "READONLY You can't write against a read only replica."
)

func TestHeldBackCallersFailInTime(t *testing.T) {
	t.Run("never reached", func(t *testing.T) {
		inBubble(t, func(t *testing.T, b *bubble) {
			b.refused.Store(true)
			requireAllFailWithin(t, b.manager, 2*time.Second, "connection refused")
		})
	})
	t.Run("gone", func(t *testing.T) {
		inBubble(t, func(t *testing.T, b *bubble) {
			require.NoError(t, acquire(t, b.manager, "warm", time.Minute).Unlock())
			b.refused.Store(true)
			b.cut()
			requireAllFailWithin(t, b.manager, 5*time.Second, "connection refused")
			b.refused.Store(false)
		})
	})
	t.Run("out of memory", func(t *testing.T) {
		inBubble(t, func(t *testing.T, b *bubble) {
			refuseAll(b.client, outOfMemory)
			requireAllFailWithin(t, b.manager, time.Second, "OOM")
		})
	})
	t.Run("replica", func(t *testing.T) {
		inBubble(t, func(t *testing.T, b *bubble) {
			refuseAll(b.client, readOnly)
			requireAllFailWithin(t, b.manager, 11*time.Second, "has not become a master")
		})
	})
}

// The client dials several times for one attempt. So a request may outlast its caller, and hold back the next.
func TestHeldBackByTheRequestOfOneWhoHasGone(t *testing.T) {
	inBubbleOf(t, &bubble{options: func(o *redis.Options) { o.PoolSize = 1000 }}, func(t *testing.T, b *bubble) {
		b.refused.Store(true)
		for range 50 {
			takes(t, 2*time.Second, func() { require.ErrorContains(t, asWriter(b.manager).Wait().Err, "connection refused") })
		}
	})
}

// A caller with a deadline waits for a replica to become a master, whether those around it give up or not.
func TestHeldBackCallersOfAReplicaKeepTheirOwnLimits(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		refuseAll(b.client, readOnly)
		bounded, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		first, second := b.manager.Lock(bounded, "key", time.Hour), b.manager.Lock(ctx, "key", time.Hour)
		third := b.manager.Lock(bounded, "key", time.Hour)
		takes(t, 11*time.Second, func() { require.ErrorContains(t, second.Wait().Err, "READONLY") })
		require.ErrorIs(t, first.Wait().Err, context.DeadlineExceeded)
		require.ErrorIs(t, third.Wait().Err, context.DeadlineExceeded)
	})
}

// Who is behind a waiter in the line knows that the key is taken, and waits for Redis to come back as that one does.
func TestHeldBackCallersBehindAWaiterOutlastAnOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		require.NoError(t, b.server.Set("key", "foreign"))
		waiters := []*redislock.Lock{asWriter(b.manager)}
		time.Sleep(time.Second)
		b.refused.Store(true)
		b.cut()
		time.Sleep(2 * time.Second)
		waiters = append(waiters, asWriter(b.manager), asWriter(b.manager))
		time.Sleep(30 * time.Second)
		b.server.Del("key")
		b.refused.Store(false)
		requireServedInOrder(t, waiters)
	})
}

func TestQuorumHeldBackCallersFailInTime(t *testing.T) {
	goAway := func(p *quorumProcess) {
		p.ways[0].goAway()
		p.ways[1].goAway()
	}
	t.Run("never reached", func(t *testing.T) {
		inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
			p := q.process()
			goAway(p)
			requireAllFailWithin(t, p.LockManager, 2*time.Second, "no majority")
		})
	})
	t.Run("gone", func(t *testing.T) {
		inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
			p := q.process()
			require.NoError(t, acquire(t, p.LockManager, "warm", time.Minute).Unlock())
			time.Sleep(time.Second)
			goAway(p)
			requireAllFailWithin(t, p.LockManager, 5*time.Second, "no majority")
		})
	})
	t.Run("out of memory", func(t *testing.T) {
		inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
			p := q.process()
			refuseAll(p.ways[0].client, outOfMemory)
			refuseAll(p.ways[1].client, outOfMemory)
			requireAllFailWithin(t, p.LockManager, time.Second, "OOM")
		})
	})
}

// Callers that were in the line while the nodes answered do not all fail because of one short outage.
func TestQuorumWaitersOutlastTheFailureOfTheFirst(t *testing.T) {
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		p := q.process()
		require.NoError(t, acquire(t, p.LockManager, "warm", time.Minute).Unlock())
		p.ways[0].delay.Store(int64(time.Millisecond)) // so that all are in the line before the first is elected
		p.ways[1].delay.Store(int64(time.Millisecond))
		waiters := []*redislock.Lock{asWriter(p.LockManager), asWriter(p.LockManager), asWriter(p.LockManager)}
		require.NoError(t, waiters[0].Wait().Err)
		p.ways[0].goAway()
		p.ways[1].goAway()
		require.ErrorContains(t, waiters[1].Wait().Err, "no majority")
		p.ways[0].comeBack()
		p.ways[1].comeBack()
		requireServedInOrder(t, slices.Delete(waiters, 1, 2))
	})
}
