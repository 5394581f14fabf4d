package queue

import (
	"context"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// The callers of one manager join a line in the order in which they called, whatever becomes of their requests.

// A caller asks for "key" in some mode, and returns at once.
type caller func(m *redislock.LockManager) *redislock.Lock

// writersInGroups returns writers of which so many in a row have the same TTL, and so join by one call.
func writersInGroups(size int) caller {
	n := -1
	return func(m *redislock.LockManager) *redislock.Lock {
		n++
		return m.Lock(ctx, "key", time.Hour+time.Minute+time.Duration(n/size)*time.Second)
	}
}

// readersApart returns readers whose TTLs differ, so that each has a request of its own.
func readersApart() caller {
	ttl := time.Hour
	return func(m *redislock.LockManager) *redislock.Lock {
		ttl += time.Second
		return m.RLock(ctx, "key", ttl)
	}
}

// joinTogether has another process hold the key, and n callers ask for it so that their joins are sent together. If
// freed is set, the key is free by the time they arrive. Otherwise it is released once they have joined.
func joinTogether(t *testing.T, b *harness.Bubble, n int, call caller, freed bool) (waiters []*redislock.Lock) {
	holder := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
	_, err := b.Manager.TryLock(ctx, "key", time.Hour) // so that the key is known to be contended
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	if freed {
		require.NoError(t, holder.Unlock())
	}
	b.Delay.Store(int64(time.Microsecond)) // all are held back until the subscription is there
	for range n {
		waiters = append(waiters, call(b.Manager))
	}
	time.Sleep(5 * time.Second)
	if !freed {
		require.NoError(t, holder.Unlock())
	}
	return waiters
}

// Redis becomes ready in the middle of a pipeline.
func TestRefusedJoinIsNotOvertaken(t *testing.T) {
	harness.SkipIfShort(t)
	for _, key := range []string{"held", "free"} {
		for others, behind := range map[string]caller{"writers": writersInGroups(2), "readers": readersApart()} {
			t.Run(key+"/by "+others, func(t *testing.T) {
				harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
					j := harness.WatchJoins(b)
					j.ToRefuse.Store(1)
					next := harness.AsWriter
					waiters := joinTogether(t, b, 5, func(m *redislock.LockManager) *redislock.Lock {
						defer func() { next = behind }()
						return next(m)
					}, key == "free")
					harness.RequireServedInOrder(t, waiters)
					require.Positive(t, j.Early.Load())
				})
			})
		}
	}
}

// If each took a pause of its own, most would be refused again and again for coming too early.
func TestRejectedJoinsAreRetriedInOrder(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		j := harness.WatchJoins(b)
		j.ToRefuse.Store(3 * 20)
		harness.RequireServedInOrder(t, joinTogether(t, b, 40, writersInGroups(2), false))
		require.Negative(t, j.ToRefuse.Load())
		require.Zero(t, j.Early.Load())
	})
}

// A Redis that is full ends a script at its first write. So only the first join learns of it: the others come too early.
func TestJoinsBehindAFailedJoinAlsoFail(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			first := slices.IndexFunc(cmds, harness.IsJoin)
			if first < 0 {
				return next(ctx, cmds)
			}
			harness.AsIfWritten(cmds)
			cmds[first].SetErr(harness.ErrorReply(harness.OutOfMemory))
			if others := slices.Delete(slices.Clone(cmds), first, first+1); len(others) > 0 {
				return next(ctx, others)
			}
			return nil
		}))
		require.NoError(t, b.Client.ScriptLoad(ctx, protocol.TextOf("join.lua")).Err()) // the refused call would bring it
		waiters := joinTogether(t, b, 50, writersInGroups(2), false)
		harness.RequireTakesAtMost(t, 0, func() {
			for _, l := range waiters {
				require.ErrorContains(t, l.Wait().Err, "OOM")
			}
		})
	})
}

// A caller that gets the key at once never stands in the queue. Those behind it do not wait for that.
func TestJoinBehindANewHolderIsNotRejected(t *testing.T) {
	for name, call := range map[string]caller{"writers": writersInGroups(1), "writers together": harness.AsWriter, "readers": readersApart()} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				j := harness.WatchJoins(b)
				harness.RequireServedInOrder(t, joinTogether(t, b, 5, call, true))
				require.Zero(t, j.Early.Load())
			})
		})
	}
}

// A waiter is unlocked while its join is about to be sent again. It is then listed with other calls that wait for an
// answer, here a re-entry of another key, and these are not its neighbours in the line.
func TestResentJoinOfACancelledWaiterNamesNoPredecessor(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Server.Set("key", "foreign"))
		outer := harness.Acquire(t, b.Manager, "other", time.Minute)
		within, stop := outer.Context(ctx)
		defer stop()
		var lost atomic.Int64
		backsOff := make(chan struct{})
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if !slices.ContainsFunc(cmds, harness.IsJoin) || lost.Load() == 3 {
				return next(ctx, cmds)
			}
			if lost.Add(1) == 3 {
				close(backsOff)
			}
			harness.AsIfWritten(cmds)
			return harness.FailAll(cmds, io.EOF)
		}))
		waiter := harness.AsWriter(b.Manager)
		<-backsOff
		b.Delay.Store(int64(5 * time.Millisecond))
		synctest.Wait()
		var reentry sync.WaitGroup
		reentry.Go(func() {
			inner, err := b.Manager.TryLock(within, "other", time.Hour, redislock.WithReentry())
			assert.NoError(t, err)
			assert.NoError(t, inner.Unlock())
		})
		synctest.Wait()
		require.NoError(t, waiter.Unlock())
		reentry.Wait()
		require.NoError(t, outer.Unlock())
		require.False(t, b.Server.Exists(protocol.KeysOf("key").Queue))
	})
}

// Two batches use two connections, and the shorter is likely to arrive first.
func TestJoinsThatFillTwoBatchesArriveInOrder(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		j := harness.WatchJoins(b)
		require.NoError(t, b.Client.ScriptLoad(ctx, protocol.TextOf("join.lua")).Err()) // the first batch would bring it
		var delayed atomic.Bool
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if harness.JoinsIn(cmds...) > pipeline.MaxBatch*3/4 {
				delayed.Store(true)
				b.Manager.Lock(ctx, "other", time.Hour) // which sends what is pending
				time.Sleep(time.Millisecond)
			}
			return next(ctx, cmds)
		}))
		harness.Acquire(t, b.Another(t).Manager, "crowded", time.Hour)
		_, err := b.Manager.TryLock(ctx, "crowded", time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		waiters := joinTogether(t, b, pipeline.MaxBatch*3/5, func(m *redislock.LockManager) *redislock.Lock {
			m.Lock(ctx, "crowded", time.Hour)
			return harness.AsWriter(m)
		}, false)
		require.True(t, delayed.Load())
		require.Zero(t, j.Early.Load())
		harness.RequireServedInOrder(t, waiters)
	})
}

// Callers that differ from their neighbours have calls of their own, and everybody keeps their turn.
func TestCallersWithEqualOptionsJoinInOneScriptCall(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var calls []int // how many joined by each
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if harness.JoinsIn(cmds...) > 1 {
				for _, cmd := range cmds {
					calls = append(calls, harness.JoinsIn(cmd))
				}
			}
			return next(ctx, cmds)
		}))
		callers := slices.Repeat([]caller{harness.AsWriter}, 78)
		callers[66] = func(m *redislock.LockManager) *redislock.Lock { return m.RLock(ctx, "key", time.Hour) }
		callers[70] = func(m *redislock.LockManager) *redislock.Lock { return m.Lock(ctx, "key", 2*time.Hour) }
		callers[73] = func(m *redislock.LockManager) *redislock.Lock {
			return m.Lock(ctx, "key", time.Hour, redislock.WithValue("chosen"))
		}
		waiters := joinTogether(t, b, len(callers), func(m *redislock.LockManager) *redislock.Lock {
			defer func() { callers = callers[1:] }()
			return callers[0](m)
		}, false)
		harness.RequireServedInOrder(t, waiters)
		require.Equal(t, []int{64, 2, 1, 3, 1, 2, 1, 4}, slices.DeleteFunc(calls, func(n int) bool { return n == 0 }))
	})
}

// After a lost reply each caller asks by itself, and finds the place that the one call has given it.
func TestBatchJoinKeepsPositionsAfterALostReply(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var calls atomic.Int64
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if !slices.ContainsFunc(cmds, func(cmd redis.Cmder) bool { return harness.IsScript(cmd, "join.lua") }) {
				return next(ctx, cmds)
			}
			calls.Add(1)
			return (&harness.Fate{Lost: true}).Befall(ctx, cmds, next)
		}))
		harness.RequireServedInOrder(t, joinTogether(t, b, 5, harness.AsWriter, false))
		require.EqualValues(t, 1, calls.Load())
	})
}
