package faults

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

// This file has requests that are still under way, or could be sent again, when their call has returned.

// briefly returns a context that ends after 100 ms.
func briefly(t *testing.T) context.Context {
	short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	t.Cleanup(cancel)
	return short
}

// A waiter's look at the line arrives after its lock was granted, detached, resumed and released.
func TestLateRecheckDoesNotReviveAUsedHandle(t *testing.T) {
	for _, taken := range []bool{false, true} {
		harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
			worker := b.Another(t).Manager
			l, deliver := b.GrantedDuringALook(t, d, worker, time.Hour)
			handle := l.Handle()
			require.NoError(t, l.Detach())
			resumed, err := worker.Resume(ctx, handle, time.Hour)
			require.NoError(t, err)

			if taken { // the look joins the line, and is granted the key before its reply is back
				reply := d.HoldIncoming(resumed.Value())
				defer reply()
				deliver()
				synctest.Wait()
				require.NoError(t, resumed.Unlock())
			} else {
				require.NoError(t, resumed.Unlock())
				deliver()
			}
			synctest.Wait()
			require.False(t, b.Server.Exists("key"))
			_, err = worker.Resume(ctx, handle, time.Hour)
			require.ErrorIs(t, err, redislock.ErrNotHeld)
		})
	}
}

// The same look sets the detached value again, and its manager does not hear of that.
func TestUsedHandleIsRefusedAlthoughItsValueIsBack(t *testing.T) {
	harness.InBubbleWithDelays(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
		worker := b.Another(t).Manager
		l, deliver := b.GrantedDuringALook(t, d, worker, 10*time.Minute)
		handle := l.Handle()
		require.NoError(t, l.Detach())
		resumed, err := worker.Resume(ctx, handle, time.Second)
		require.NoError(t, err)
		resumed, err = worker.Resume(ctx, resumed.Handle(), time.Second) // so the first handle is not the last one used
		require.NoError(t, err)
		require.NoError(t, resumed.Unlock())

		time.Sleep(30 * time.Second) // the client gives the connection up
		deliver()
		synctest.Wait()
		for _, pause := range []time.Duration{0, 10*time.Minute - time.Second} {
			time.Sleep(pause)
			require.Equal(t, l.Value(), b.Client.Get(ctx, "key").Val())
			_, err := worker.Resume(ctx, handle, time.Hour)
			require.ErrorIs(t, err, redislock.ErrNotHeld)
		}
	})
}

// Resume has ended the former hold by the time of its answer, so to give the key back would leave the job without one.
func TestResumeThatIsAnsweredDuringShutdownSucceeds(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		front := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		handle := front.Handle()
		require.NoError(t, front.Detach())
		b.Delay.Store(int64(10 * time.Millisecond))
		shut := make(chan error, 1)
		time.AfterFunc(time.Millisecond, func() { shut <- b.Manager.Shutdown(ctx) })
		l, err := b.Manager.Resume(ctx, handle, time.Hour)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.Empty(t, shut)
		require.NoError(t, l.Unlock())
		require.NoError(t, harness.Receive(t, shut))
	})
}

func TestLateSetLimitDoesNotUndoALaterOne(t *testing.T) {
	for _, late := range []time.Duration{time.Second, 20 * time.Second, time.Hour} {
		harness.InBubbleWithDelays(t, &harness.Bubble{}, func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
			operator := b.Another(t).Manager.Semaphore("key", 5)
			deliver := d.HoldRequest(fmt.Sprint(time.Now().UnixMicro())) // when the call began
			defer deliver()
			require.ErrorIs(t, b.Manager.Semaphore("key", 5).SetLimit(briefly(t), 100), context.DeadlineExceeded)
			require.Nil(t, d.Request.Load(), "the request that sets it is under way")
			require.NoError(t, operator.SetLimit(ctx, 2))
			time.Sleep(late)
			deliver()
			time.Sleep(time.Minute)
			_, err := operator.TryAcquire(ctx, 3, time.Second)
			require.ErrorIs(t, err, redislock.ErrLimit)
		})
	}
}

// Each of these calls meets a connection that breaks after the call has returned.
func TestNothingIsResentAfterItsCallReturned(t *testing.T) {
	for name, call := range map[string]struct {
		part string // of the request that changes something
		do   func(context.Context, *redislock.LockManager, *redislock.Lock) error
	}{
		"Extend": {"3600000", func(ctx context.Context, _ *redislock.LockManager, l *redislock.Lock) error {
			return l.Extend(ctx, time.Hour)
		}},
		"Break": {"broken ", func(ctx context.Context, m *redislock.LockManager, l *redislock.Lock) error {
			return m.Break(ctx, "key", harness.ManagerID(l))
		}},
		"SetLimit": {protocol.LimitedKeys, func(ctx context.Context, m *redislock.LockManager, _ *redislock.Lock) error {
			return m.Semaphore("key", 5).SetLimit(ctx, 100)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				l := harness.Acquire(t, b.Manager, "key", time.Minute)
				time.Sleep(time.Second)
				b.Swallows.Store(&call.part)
				require.ErrorIs(t, call.do(briefly(t), b.Manager, l), context.DeadlineExceeded)
				b.Cut()
				time.Sleep(20 * time.Second)
				require.Less(t, b.Server.TTL("key"), time.Minute)
				require.False(t, b.Server.Exists(protocol.KeysOf("key").Sharers))
				require.NoError(t, l.Unlock())
			})
		})
	}
}

// A waiter is cancelled, and the key is granted to it before its place is removed.
func TestCallIsNotRefusedBecauseOfACancelledWaitersGrant(t *testing.T) {
	value := redislock.WithValue("mine")
	for name, calls := range map[string]struct {
		opts []redislock.LockOption
		next func(*redislock.LockManager) (*redislock.Lock, error)
	}{
		"TryLock":  {nil, func(m *redislock.LockManager) (*redislock.Lock, error) { return m.TryLock(ctx, "key", time.Hour) }},
		"TryRLock": {nil, func(m *redislock.LockManager) (*redislock.Lock, error) { return m.TryRLock(ctx, "key", time.Hour) }},
		"the same value": {[]redislock.LockOption{value}, func(m *redislock.LockManager) (*redislock.Lock, error) {
			return m.Acquire(ctx, "key", time.Hour, value)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubbleWithDelays(t, &harness.Bubble{}, func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
				holder := harness.Acquire(t, b.Manager, "key", time.Hour)
				waits, cancel := context.WithCancel(ctx)
				waiter := b.Manager.Lock(waits, "key", time.Hour, calls.opts...)
				time.Sleep(time.Second)
				time.AfterFunc(100*time.Millisecond, d.HoldRequest(":1x1:"))
				cancel()
				require.ErrorIs(t, waiter.Wait().Err, context.Canceled)
				synctest.Wait()
				require.NoError(t, holder.Unlock())

				l, err := calls.next(b.Manager)
				require.NoError(t, err)
				require.NoError(t, l.Unlock())
				time.Sleep(time.Second)
				require.Zero(t, inside.Of(b.Manager).Remembered())
			})
		})
	}
}

func TestUpgradeIsNotRefusedBecauseOfACancelledUpgrade(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l, err := b.Manager.TryRLock(ctx, "key", time.Hour)
		require.NoError(t, err)
		b.Delay.Store(int64(200 * time.Millisecond))
		require.ErrorIs(t, l.TryUpgrade(briefly(t)), context.DeadlineExceeded)
		require.NoError(t, l.TryUpgrade(ctx))
		time.Sleep(time.Minute)
		require.Equal(t, redislock.Exclusive, l.Mode())
		require.Equal(t, l.Value(), b.Client.Get(ctx, "key").Val())
		require.NoError(t, l.Unlock())
	})
}

// The notice of ReleaseValue overtakes the slow reply to an acquisition that did not have to wait.
func TestReleaseValueBeforeASlowAcquireReplyNotifiesTheHolder(t *testing.T) {
	harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		listening := harness.Acquire(t, b.Manager, "another", time.Hour, redislock.WithValue("first"))
		time.Sleep(100 * time.Millisecond)
		require.NoError(t, listening.Unlock())
		synctest.Wait()
		harness.NewWire(b).Next.Store(&harness.Fate{After: 60 * time.Millisecond})
		l := b.Manager.Lock(ctx, "key", time.Hour, redislock.WithValue("mine"))
		time.Sleep(50 * time.Millisecond)
		require.NoError(t, other.ReleaseValue(ctx, "key", "mine"))
		time.Sleep(100 * time.Millisecond) // a Wait that the reply wakes may or may not know of the loss yet
		require.ErrorIs(t, l.Wait().Err, redislock.ErrLost)
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
	})
}

// G10: the network splits a pipeline just after the command that takes the key, and the key changes hands in the gap.
func TestChosenValueGetsItsTokenWithTheKey(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		require.NoError(t, harness.Acquire(t, b.Manager, "first", time.Hour).Unlock()) // a manager's first request is no claim
		tokens := make(chan int64, 1)
		var split atomic.Bool
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			for _, cmd := range cmds {
				if next(ctx, []redis.Cmder{cmd}) == nil && slices.Contains(cmd.Args(), any("mine")) && !split.Swap(true) {
					assert.NoError(t, other.ReleaseValue(ctx, "key", "mine"))
					tokens <- other.Lock(ctx, "key", time.Hour).Wait().Token
				}
			}
			return nil
		}))
		earlier := b.Manager.Lock(ctx, "key", time.Hour, redislock.WithValue("mine")).Wait()
		require.NoError(t, earlier.Err)
		require.Less(t, earlier.Token, <-tokens)
	})
}
