package faults

import (
	"context"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// Only one caller of a manager asks for a key at a time, and the others are held back. The time limits hold for them
// too: they do not give up one after another.

// requireAllFailWithin lets many callers ask for one key, at once and then one by one. Each has to fail in time.
func requireAllFailWithin(t *testing.T, m *redislock.LockManager, limit time.Duration, cause string) {
	t.Helper()
	ctx, cancel := context.WithCancel(ctx) // without a deadline, which some limits depend on
	defer cancel()
	defer time.AfterFunc(20*limit, cancel).Stop()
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
	client.AddHook(harness.PipelineHook(func(_ context.Context, cmds []redis.Cmder, _ redis.ProcessPipelineHook) error {
		return harness.FailAll(cmds, harness.ErrorReply(message))
	}))
}

func TestLocallyQueuedCallersFailInTime(t *testing.T) {
	harness.SkipIfShort(t)
	t.Run("never reached", func(t *testing.T) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			b.Refused.Store(true)
			requireAllFailWithin(t, b.Manager, 2*time.Second, "connection refused")
		})
	})
	t.Run("gone", func(t *testing.T) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
			b.Refused.Store(true)
			b.Cut()
			requireAllFailWithin(t, b.Manager, 5*time.Second, "connection refused")
			b.Refused.Store(false)
		})
	})
	t.Run("out of memory", func(t *testing.T) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			refuseAll(b.Client, harness.OutOfMemory)
			requireAllFailWithin(t, b.Manager, time.Second, "OOM")
		})
	})
	t.Run("replica", func(t *testing.T) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			refuseAll(b.Client, harness.ReadOnly)
			requireAllFailWithin(t, b.Manager, 11*time.Second, "has not become a master")
		})
	})
}

// A host that goes away may leave connections open and silent. A request on one of them keeps nobody waiting while new
// connections are refused, even if the client waits for its reply for ever.
func TestCallersFailInTimeWithAStalledConnection(t *testing.T) {
	harness.SkipIfShort(t)
	harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		b.Silence()
		b.Refused.Store(true)
		defer b.Cut()
		requireAllFailWithin(t, b.Manager, 5*time.Second, "") // with the refusal, or the time-out of that request

		b.Refused.Store(false)
		within, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		l := b.Manager.Lock(within, "key", time.Minute)
		require.NoError(t, l.Wait().Err)
		require.NoError(t, l.Unlock())
	})
}

// Likewise if new connections break, for a while: the caller is served once they work again.
func TestCallerIsNotStuckBehindAStalledConnection(t *testing.T) {
	withEndlessClient(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		b.Silence()
		began := time.Now()
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if since := time.Since(began); since > 0 && since < 10*time.Second {
				harness.AsIfWritten(cmds)
				return harness.FailAll(cmds, io.EOF)
			}
			return next(ctx, cmds)
		}))
		within, cancel := context.WithTimeout(ctx, 15*time.Second)
		defer cancel()
		l := b.Manager.Lock(within, "key", time.Minute)
		require.NoError(t, l.Wait().Err)
		require.NoError(t, l.Unlock())
	})
}

// The client dials several times for one attempt. So a request may outlast its caller, and hold back the next.
func TestCallerQueuedBehindACancelledCallsRequest(t *testing.T) {
	harness.InBubbleOf(t, &harness.Bubble{Options: func(o *redis.Options) { o.PoolSize = 1000 }}, func(t *testing.T, b *harness.Bubble) {
		b.Refused.Store(true)
		for range 50 {
			harness.RequireTakesAtMost(t, 2*time.Second, func() { require.ErrorContains(t, harness.AsWriter(b.Manager).Wait().Err, "connection refused") })
		}
	})
}

// That request's failure counts for the caller behind it, which has no time for a slow attempt of its own.
func TestLocallyQueuedCallerGetsTheErrorOfACancelledCallsRequest(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		b.AddHook(harness.PipelineHook(func(_ context.Context, cmds []redis.Cmder, _ redis.ProcessPipelineHook) error {
			time.Sleep(1500 * time.Millisecond)
			return harness.FailAll(cmds, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED})
		}))
		gone := b.Manager.Lock(ctx, "key", time.Hour, redislock.WithWaitTimeout(time.Millisecond))
		require.ErrorIs(t, gone.Wait().Err, redislock.ErrNotAcquired)
		harness.RequireTakesAtMost(t, 2*time.Second, func() { require.ErrorContains(t, harness.AsWriter(b.Manager).Wait().Err, "connection refused") })
		time.Sleep(time.Minute)
	})
}

// A caller with a deadline waits for a replica to become a master, whether those around it give up or not.
func TestLocallyQueuedCallersKeepTheirTimeoutsOnAReplica(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		refuseAll(b.Client, harness.ReadOnly)
		bounded, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		first, second := b.Manager.Lock(bounded, "key", time.Hour), b.Manager.Lock(ctx, "key", time.Hour)
		third := b.Manager.Lock(bounded, "key", time.Hour)
		harness.RequireTakesAtMost(t, 11*time.Second, func() { require.ErrorContains(t, second.Wait().Err, "READONLY") })
		require.ErrorIs(t, first.Wait().Err, context.DeadlineExceeded)
		require.ErrorIs(t, third.Wait().Err, context.DeadlineExceeded)
	})
}

// Readers that share one request keep their own limits too.
func TestLocallyQueuedReadersKeepTheirTimeoutsOnAReplica(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		refuseAll(b.Client, harness.ReadOnly)
		harness.AsWriter(b.Manager)
		time.Sleep(2 * time.Second)
		early := b.Manager.RLock(ctx, "key", time.Hour)
		time.Sleep(7 * time.Second)
		late := b.Manager.RLock(ctx, "key", time.Hour)
		for _, l := range []*redislock.Lock{early, late} {
			require.ErrorContains(t, l.Wait().Err, "READONLY")
			require.InDelta(t, 10.5, l.Wait().Waited.Seconds(), 0.5)
		}
	})
}

// The request of a caller that has gone finds no connection, once. The readers behind it then join as a group.
func TestLocallyQueuedReaderSurvivesOneFailedAttempt(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Server.Set("key", "foreign"))
		var failed atomic.Bool
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if failed.Swap(true) {
				return next(ctx, cmds)
			}
			time.Sleep(10 * time.Millisecond)
			return harness.FailAll(cmds, redis.ErrPoolTimeout)
		}))
		short, cancel := context.WithTimeout(ctx, 5*time.Millisecond)
		defer cancel()
		b.Manager.Lock(short, "key", time.Hour)
		readers := []*redislock.Lock{b.Manager.RLock(ctx, "key", time.Hour), b.Manager.RLock(ctx, "key", time.Hour)}
		time.Sleep(20 * time.Second)
		b.Server.Del("key")
		harness.RequireServedInOrder(t, readers)
	})
}

// Who is behind a waiter in the line knows that the key is taken, and waits for Redis to come back as that one does.
func TestLocallyQueuedCallersBehindAWaiterSurviveAnOutage(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Server.Set("key", "foreign"))
		waiters := []*redislock.Lock{harness.AsWriter(b.Manager)}
		time.Sleep(time.Second)
		b.Refused.Store(true)
		b.Cut()
		time.Sleep(2 * time.Second)
		waiters = append(waiters, harness.AsWriter(b.Manager), harness.AsWriter(b.Manager))
		time.Sleep(30 * time.Second)
		b.Server.Del("key")
		b.Refused.Store(false)
		harness.RequireServedInOrder(t, waiters)
	})
}

func TestQuorumLocallyQueuedCallersFailInTime(t *testing.T) {
	harness.SkipIfShort(t)
	goAway := func(p *harness.QuorumProcess) {
		p.Ways[0].GoAway()
		p.Ways[1].GoAway()
	}
	t.Run("never reached", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			p := q.Process()
			goAway(p)
			requireAllFailWithin(t, p.LockManager, 2*time.Second, "no majority")
		})
	})
	t.Run("gone", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			p := q.Process()
			require.NoError(t, harness.Acquire(t, p.LockManager, "warm", time.Minute).Unlock())
			time.Sleep(time.Second)
			goAway(p)
			requireAllFailWithin(t, p.LockManager, 5*time.Second, "no majority")
		})
	})
	t.Run("out of memory", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			p := q.Process()
			refuseAll(p.Ways[0].Client, harness.OutOfMemory)
			refuseAll(p.Ways[1].Client, harness.OutOfMemory)
			requireAllFailWithin(t, p.LockManager, time.Second, "OOM")
		})
	})
}

// How long a vote waits for answers depends on the TTL. Nodes that are too slow for one caller may do for the next.
func TestQuorumCallerWithALongerTTLDoesNotFailWithOthers(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		require.NoError(t, harness.Acquire(t, p.LockManager, "warm", time.Minute).Unlock())
		for _, w := range p.Ways {
			w.Delay.Store(int64(150 * time.Millisecond))
		}
		hasty, patient := p.Lock(ctx, "key", 200*time.Millisecond), harness.AsWriter(p.LockManager)
		require.ErrorContains(t, hasty.Wait().Err, "no majority")
		require.NoError(t, patient.Wait().Err)
		require.NoError(t, patient.Unlock())
		time.Sleep(time.Minute) // for the slowest node
	})
}

// Callers that were in the line while the nodes answered do not all fail because of one short outage.
func TestQuorumWaitersSurviveTheFirstWaitersFailure(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		require.NoError(t, harness.Acquire(t, p.LockManager, "warm", time.Minute).Unlock())
		p.Ways[0].Delay.Store(int64(time.Millisecond)) // so that all are in the line before the first is elected
		p.Ways[1].Delay.Store(int64(time.Millisecond))
		waiters := []*redislock.Lock{harness.AsWriter(p.LockManager), harness.AsWriter(p.LockManager), harness.AsWriter(p.LockManager)}
		require.NoError(t, waiters[0].Wait().Err)
		p.Ways[0].GoAway()
		p.Ways[1].GoAway()
		require.ErrorContains(t, waiters[1].Wait().Err, "no majority")
		p.Ways[0].ComeBack()
		p.Ways[1].ComeBack()
		harness.RequireServedInOrder(t, slices.Delete(waiters, 1, 2))
	})
}
