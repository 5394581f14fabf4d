package api

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

func minHold(d time.Duration) redislock.LockOption { return redislock.WithMinHold(d) }

func TestKeyStaysLockedForTheMinHold(t *testing.T) {
	harness.SkipIfShort(t)
	for name, ttl := range map[string]time.Duration{"ttl is longer": time.Hour, "ttl is shorter": time.Second} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				other := b.Another(t)
				start := time.Now()
				l := harness.Acquire(t, b.Manager, "key", ttl, minHold(time.Minute))
				token := l.Token()
				early := harness.ServedAt(t, b.Manager.Lock(ctx, "key", time.Hour))
				synctest.Wait()
				late := harness.ServedAt(t, other.Manager.Lock(ctx, "key", time.Hour))
				time.Sleep(10 * time.Second)
				require.NoError(t, l.Unlock())
				require.Equal(t, start.Add(10*time.Second), time.Now(), "Unlock has waited")
				require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
				for _, m := range []*redislock.LockManager{b.Manager, other.Manager} {
					_, err := m.TryLock(ctx, "key", time.Minute)
					require.ErrorIs(t, err, redislock.ErrNotAcquired)
				}
				for _, at := range []time.Time{<-early, <-late} {
					require.False(t, at.Before(start.Add(time.Minute)), "served before")
					require.WithinDuration(t, start.Add(time.Minute), at, 50*time.Millisecond)
				}
				last := harness.Acquire(t, b.Manager, "key", time.Minute)
				require.Greater(t, last.Token(), token)
				require.NoError(t, last.Unlock())
				require.False(t, b.Server.Exists("key"))
			})
		})
	}
}

// The process that has released it is gone, and all others know of a lease of an hour.
func TestWaitersAreServedAfterADeadHoldersMinHold(t *testing.T) {
	harness.SkipIfShort(t)
	for name, gone := range map[string]func(t *testing.T, b *harness.Bubble){
		"closed":   func(t *testing.T, b *harness.Bubble) { require.NoError(t, b.Manager.Close()) },
		"shutdown": func(t *testing.T, b *harness.Bubble) { require.NoError(t, b.Manager.Shutdown(ctx)) },
		"dead":     func(_ *testing.T, b *harness.Bubble) { b.Frozen.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
				others := []*harness.Bubble{b.Another(t), b.Another(t)}
				start := time.Now()
				l := harness.Acquire(t, b.Manager, "key", time.Hour, minHold(time.Minute))
				var served []<-chan time.Time
				for _, other := range others {
					served = append(served, harness.ServedAt(t, other.Manager.Lock(ctx, "key", time.Hour)))
					synctest.Wait()
				}
				time.Sleep(10 * time.Second)
				require.NoError(t, l.Unlock())
				gone(t, b)
				require.Equal(t, start.Add(10*time.Second), time.Now(), "it has waited")
				for _, at := range served {
					at := <-at
					require.False(t, at.Before(start.Add(time.Minute)), "served before")
					require.WithinDuration(t, start.Add(time.Minute), at, time.Second)
				}
				b.Frozen.Store(false)
				time.Sleep(time.Minute) // until it has noticed, and sent again what it had to
			})
		})
	}
}

// A waiter that has just joined hears that the key will be free sooner, before it gets the reply that says how long the
// lease lasts.
func TestMinHoldMessageArrivesBeforeTheJoinReply(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		start := time.Now()
		l := harness.Acquire(t, b.Manager, "key", time.Hour, minHold(time.Minute))
		busy := harness.Acquire(t, b.Manager, "another", time.Hour)
		listens := other.Manager.Lock(ctx, "another", time.Hour) // who begins to listen looks after a second
		synctest.Wait()
		answered := make(chan struct{})
		var joins atomic.Bool
		other.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			err := next(ctx, cmds)
			if slices.ContainsFunc(cmds, harness.IsJoin) &&
				joins.CompareAndSwap(false, true) {
				<-answered
			}
			return err
		}))
		served := harness.ServedAt(t, other.Manager.Lock(ctx, "key", time.Hour))
		synctest.Wait()
		require.True(t, joins.Load())
		require.NoError(t, l.Unlock())
		b.Frozen.Store(true)
		synctest.Wait()
		close(answered)
		require.WithinDuration(t, start.Add(time.Minute), <-served, time.Second)
		b.Frozen.Store(false)
		time.Sleep(time.Minute) // until it has noticed, and sent again what it had to
		require.NoError(t, busy.Unlock())
		harness.Serve(t, listens)
	})
}

// A holder that dies leaves the key for as long, although its TTL is shorter.
func TestMinHoldOutlivesTheProcess(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		start := time.Now()
		l := harness.Acquire(t, b.Manager, "key", time.Second, minHold(time.Minute))
		require.Equal(t, start.Add(time.Minute-600*time.Millisecond), l.ValidUntil())
		other := b.Another(t)
		b.Frozen.Store(true)
		at := <-harness.ServedAt(t, other.Manager.Lock(ctx, "key", time.Second))
		require.False(t, at.Before(start.Add(time.Minute)))
		require.WithinDuration(t, start.Add(time.Minute), at, time.Second)
	})
}

// The lease ends here a little before it does in Redis. An Unlock in between must not free
// the key.
func TestMinHoldOfALostLock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		start := time.Now()
		l := harness.Acquire(t, b.Manager, "key", time.Second, minHold(100*time.Second))
		<-l.Done()
		require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
		synctest.Wait()
		require.True(t, b.Server.Exists("key"))
		synctest.Sleep(time.Until(start.Add(100 * time.Second)))
		require.False(t, b.Server.Exists("key"))
	})
}

func TestReleaseAfterTheMinHoldFreesTheKey(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Hour, minHold(time.Minute))
		time.Sleep(time.Minute)
		require.NoError(t, l.Unlock())
		require.False(t, b.Server.Exists("key"))
	})
}

// What has never been anybody's need not rest.
func TestFailedAcquireLeavesNoMinHold(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		soon, cancel := context.WithCancel(ctx)
		waiting := b.Manager.Lock(soon, "key", time.Minute, minHold(time.Hour))
		synctest.Wait()
		cancel()
		require.Error(t, waiting.Wait().Err)
		require.NoError(t, l.Unlock())
		synctest.Wait()
		require.False(t, b.Server.Exists("key"))
	})
}

// The renewals are those of the TTL that the caller has named.
func TestMinHoldWithAutoRenew(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", 3*time.Second, minHold(time.Minute), redislock.WithAutoRenew(time.Hour))
		time.Sleep(10 * time.Minute)
		require.NoError(t, l.Err())
		require.LessOrEqual(t, b.Server.TTL("key"), 3*time.Second)
		require.NoError(t, l.Unlock())
		require.False(t, b.Server.Exists("key"))
	})
}

// The answer to the release does not come: the second attempt finds the key at rest.
func TestMinHoldIsRecognizedAfterALostReply(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		start := time.Now()
		l := harness.Acquire(t, b.Manager, "key", time.Hour, minHold(time.Minute))
		answer := loseNext(b)
		require.NoError(t, l.Unlock())
		require.Greater(t, time.Now(), start, "nothing was lost")
		value, _ := b.Server.Get("key")
		require.NotEqual(t, l.Value(), value)
		at := <-harness.ServedAt(t, b.Manager.Lock(ctx, "key", time.Minute))
		require.False(t, at.Before(start.Add(time.Minute)))
		require.WithinDuration(t, start.Add(time.Minute), at, 50*time.Millisecond)
		close(answer)
	})
}

// loseNext has the next pipeline carried out, and its answers come only once the channel is
// closed.
func loseNext(b *harness.Bubble) (answer chan struct{}) {
	answer = make(chan struct{})
	var lost atomic.Bool
	b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		first := !harness.IsGreeting(cmds) && lost.CompareAndSwap(false, true)
		err := next(ctx, cmds)
		if first {
			<-answer
		}
		return err
	}))
	return answer
}

// Several locks that go by one value, one after the other: each rests for itself.
func TestMinHoldWithACustomValue(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for range 2 {
			start := time.Now()
			l := harness.Acquire(t, b.Manager, "key", time.Hour, minHold(time.Minute), redislock.WithValue("mine"))
			require.Equal(t, start.Round(time.Millisecond), time.Now().Round(time.Millisecond))
			require.NoError(t, l.Unlock())
			value, _ := b.Server.Get("key")
			require.NotEqual(t, "mine", value)
			time.Sleep(time.Minute + time.Millisecond)
			require.False(t, b.Server.Exists("key"))
		}
	})
}

func TestMinHoldArguments(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for _, opts := range [][]redislock.LockOption{
			{minHold(0)}, {minHold(-1)}, {minHold(math.MaxInt64)},
			{minHold(time.Hour), redislock.WithAutoRenew(time.Minute)},
		} {
			_, err := b.Manager.Acquire(ctx, "key", time.Second, opts...)
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		}
		l := harness.Acquire(t, b.Manager, "key", time.Millisecond, minHold(time.Minute+time.Nanosecond))
		require.Equal(t, time.Minute+time.Millisecond, b.Server.TTL("key"))
		require.NoError(t, l.Unlock())
	})
}

func TestBreakEndsAMinimumHold(t *testing.T) {
	for _, opts := range [][]redislock.LockOption{nil, {redislock.WithValue("mine")}} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			l := harness.Acquire(t, b.Manager, "key", time.Second, append(opts, redislock.WithMinHold(24*time.Hour))...)
			operator := b.Another(t).Manager
			info, err := operator.Inspect(ctx, "key")
			require.NoError(t, err)
			require.Empty(t, info.MinHoldID)
			require.NoError(t, l.Unlock())
			next := b.Manager.Lock(ctx, "key", time.Minute)
			time.Sleep(time.Second)

			require.Error(t, operator.Break(ctx, "key", info.Holders[0].ID), "that holder has gone")
			info, err = operator.Inspect(ctx, "key")
			require.NoError(t, err)
			require.NoError(t, operator.Break(ctx, "key", info.MinHoldID))
			harness.Serve(t, next)
			require.ErrorIs(t, operator.Break(ctx, "key", info.MinHoldID), redislock.ErrNotHeld)
		})
	}
}

// Redis tells the rest of a lease in whole milliseconds.
func TestMinHoldIsNotCutByRounding(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		const hold = 2 * time.Second
		began := time.Now()
		holder := harness.Acquire(t, b.Manager, "key", time.Second, redislock.WithMinHold(hold))
		time.Sleep(100*time.Millisecond + 400*time.Microsecond)
		require.NoError(t, holder.Unlock())
		harness.Acquire(t, b.Another(t).Manager, "key", time.Second)
		require.GreaterOrEqual(t, time.Since(began), hold)
	})
}
