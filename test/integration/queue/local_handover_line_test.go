package queue

import (
	"context"
	"sync"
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

// These tests are about the line, and what is seen of it, while a lock is passed on within a process.

// Where one of them keeps the lock for a while, the others stand in the line again, where everybody sees them.
func TestLongHoldReturnsLocalWaitersToTheQueue(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		queue := protocol.KeysOf("key").Queue
		require.False(t, b.Server.Exists(queue))
		last := b.Another(t).Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(70 * time.Millisecond)
		members, err := b.Server.ZMembers(queue)
		require.NoError(t, err)
		require.Len(t, members, 6)
		require.NotZero(t, b.Server.TTL(queue))
		for _, l := range append(waiting, last) {
			harness.Serve(t, l)
		}
		require.False(t, b.Server.Exists("key"))
	})
}

// The rest of them stand in the line again, in their old places, before anybody else gets the key.
func TestRequeuedLocalWaitersAreNotOvertaken(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		last := b.Another(t).Manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		require.NoError(t, waiting[0].Extend(ctx, time.Hour)) // so that the next needs a lease from Redis
		b.Delay.Store(int64(time.Millisecond))
		digest := protocol.DigestOf("local_handover.lua")
		b.Loses.Store(&digest)
		require.NoError(t, waiting[0].Unlock())
		for _, l := range append(waiting[1:], last) {
			harness.Serve(t, l)
		}
		require.Nil(t, b.Loses.Load())
		b.Delay.Store(0)
	})
}

// A holder that called Contended while it was waiting is told that others wait.
func TestLocalHandoverSignalsContended(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		contended := waiting[1].Contended()
		synctest.Wait() // until it listens
		require.False(t, harness.IsClosed(contended))
		require.NoError(t, waiting[0].Unlock())
		require.NoError(t, waiting[1].Wait().Err)
		synctest.Wait()
		require.True(t, harness.IsClosed(contended))
	})
}

func TestMaxQueueCountsLocalWaiters(t *testing.T) {
	b := &harness.Bubble{Own: []redislock.Option{redislock.WithMaxQueue(6)}}
	harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		waiting = append(waiting, b.Manager.Lock(ctx, "key", time.Minute))
		require.ErrorIs(t, b.Manager.Lock(ctx, "key", time.Minute).Err(), redislock.ErrQueueFull)
		for _, l := range waiting {
			harness.Serve(t, l)
		}
	})
}

// A caller that has passed the lock on no longer holds it, so nobody depends on the keys that it waits for.
func TestFormerHolderCausesNoFalseDeadlock(t *testing.T) {
	b := &harness.Bubble{Own: []redislock.Option{redislock.WithDeadlockTimeout(10 * time.Millisecond)}}
	harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		first, cancel := waiting[0].Context(ctx)
		defer cancel()
		first = context.WithoutCancel(first) // of the same session
		require.NoError(t, waiting[0].Unlock())
		require.NoError(t, waiting[1].Wait().Err)
		outside := b.Another(t).Manager
		session := outside.Session(ctx)
		other, err := outside.Acquire(session, "other", time.Minute)
		require.NoError(t, err)
		mine, err := b.Manager.Acquire(first, "mine", time.Minute)
		require.NoError(t, err)
		wants := b.Manager.Lock(first, "other", time.Minute)
		back := outside.Lock(session, "key", time.Minute)
		time.Sleep(time.Second)
		harness.RequireWaiting(t, wants, back)
		require.NoError(t, other.Unlock())
		harness.Serve(t, wants)
		require.NoError(t, mine.Unlock())
		for _, l := range append(waiting[1:], back) {
			harness.Serve(t, l)
		}
	})
}

// A waiter that gives up is told which place it had, wherever it waited.
func TestLocalHandoverReportsQueuePositions(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder, waiting := b.Queue(t, 3)
		impatient := b.Manager.Lock(ctx, "key", time.Minute, redislock.WithWaitTimeout(20*time.Millisecond))
		time.Sleep(time.Millisecond)
		waiting = append(waiting, b.Manager.Lock(ctx, "key", time.Minute))
		time.Sleep(time.Millisecond)
		require.NoError(t, holder.Unlock())
		require.NoError(t, waiting[0].Wait().Err)
		synctest.Wait()
		require.False(t, b.Server.Exists(protocol.KeysOf("key").Queue))
		var refused *redislock.HeldError
		require.ErrorAs(t, impatient.Wait().Err, &refused)
		require.Equal(t, 3, refused.Place)
		require.Equal(t, "me", refused.Info.Holders[0].Owner)
		for _, l := range waiting {
			harness.Serve(t, l)
		}
	})
}

// So many are taken out of the line as have the lock soon: the others are seen by everybody.
func TestLocalWaitersAreVisibleToOtherManagers(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder, waiting := b.Queue(t, 40)
		require.NoError(t, holder.Unlock())
		other := b.Another(t).Manager
		for i, l := range waiting {
			require.NoError(t, l.Wait().Err)
			time.Sleep(20 * time.Millisecond)
			info, err := other.Inspect(ctx, "key")
			require.NoError(t, err)
			missing := len(waiting) - 1 - i - info.QueueLen
			require.GreaterOrEqual(t, missing, 0)
			require.LessOrEqual(t, missing, 8)
			if i > 8 {
				require.LessOrEqual(t, missing, 3)
			}
			require.NoError(t, l.Unlock())
		}
	})
}

// A waiter that looks at the line just as it is taken out of it is not passed over.
func TestLocalHandoverKeepsTheOrderDuringARecheck(t *testing.T) {
	harness.SkipIfShort(t)
	for at := time.Second - 12*time.Millisecond; at < time.Second+4*time.Millisecond; at += time.Millisecond {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			b.Delay.Store(int64(2 * time.Millisecond))
			defer b.Delay.Store(0)
			holder := harness.Acquire(t, b.Another(t).Manager, "key", time.Second, redislock.WithAutoRenew(time.Minute))
			start := time.Now()
			var order []int
			var callers sync.WaitGroup
			for i := range 8 {
				callers.Go(func() {
					l := b.Manager.Lock(ctx, "key", time.Second)
					if l.Wait().OK() {
						order = append(order, i)
					}
					_ = l.Unlock()
				})
				time.Sleep(time.Millisecond)
			}
			time.Sleep(at - time.Since(start))
			require.NoError(t, holder.Unlock())
			callers.Wait()
			require.IsIncreasing(t, order, at)
		})
	}
}

// loadConvertScript spares the next downgrade a round trip, which would hide that it was sent too early.
func loadConvertScript(t *testing.T, b *harness.Bubble) {
	l := harness.Acquire(t, b.Manager, "warm", time.Minute)
	require.NoError(t, l.Downgrade(ctx))
	require.NoError(t, l.Unlock())
}

// The holder downgrades while the writers behind it are out of the queue, or are being taken out. A reader that came after
// them must not be let in (G20).
func TestDowngradeLetsNoReaderOvertakeLocalWaiters(t *testing.T) {
	for name, takenOut := range map[string]bool{"being taken out": false, "taken out": true} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				loadConvertScript(t, b)
				holder, writers := b.Queue(t, 4)
				reader := b.Another(t).Manager.RLock(ctx, "key", time.Minute)
				synctest.Wait()
				b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
					if harness.IsScript(cmds[0], "local_handover.lua") {
						time.Sleep(time.Millisecond)
						defer time.Sleep(2 * time.Millisecond)
					}
					return next(ctx, cmds)
				}))
				require.NoError(t, holder.Unlock())
				require.NoError(t, writers[0].Wait().Err)
				for harness.Waiters(t, b.Client, "key") > 1 {
					time.Sleep(time.Millisecond)
				}
				if takenOut {
					time.Sleep(3 * time.Millisecond)
				}
				require.NoError(t, writers[0].Downgrade(ctx))
				time.Sleep(time.Second)
				harness.RequireWaiting(t, reader)
				harness.RequireServedInOrder(t, append(writers, reader))
			})
		})
	}
}

// A downgrade waits for the request that puts the writers back, but not for that request's connection.
func TestDowngradeBehindASilentHandoverRequest(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		writers := b.LocalHandover(t)
		reader := b.Another(t).Manager.RLock(ctx, "key", time.Minute)
		synctest.Wait()
		digest := protocol.DigestOf("local_handover.lua")
		b.Swallows.Store(&digest)
		harness.RequireTakesAtMost(t, time.Second, func() { require.NoError(t, writers[0].Downgrade(ctx)) })
		require.Nil(t, b.Swallows.Load())
		synctest.Wait()
		harness.RequireWaiting(t, reader)
		harness.RequireServedInOrder(t, append(writers, reader))
	})
}

// The request that puts the writers back is refused. The downgrade that has waited for it is sent all the same.
func TestDowngradeBehindAFailedHandoverRequest(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		writers := b.LocalHandover(t)
		var refused atomic.Bool
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if !harness.IsScript(cmds[0], "local_handover.lua") {
				return next(ctx, cmds)
			}
			refused.Store(true)
			harness.AsIfWritten(cmds)
			return harness.FailAll(cmds, harness.ErrorReply("ERR refused"))
		}))
		harness.RequireTakesAtMost(t, time.Second, func() { require.NoError(t, writers[0].Downgrade(ctx)) })
		require.True(t, refused.Load())
		harness.RequireWaiting(t, writers[1:]...)
		harness.RequireServedInOrder(t, writers)
	})
}
