package faults

import (
	"context"
	"slices"
	"strings"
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

// What is sent several times may be carried out several times, refused once and answered
// once, in any order. See also hedging_test.go.

// A silent connection owes an answer. What is sent over another one is refused for the
// moment, or cut: it is sent once more, instead of waiting for the client's time-out.
func TestFailedHedgeIsResentWithoutWaitingForTheOriginal(t *testing.T) {
	calls := map[string]func(m *redislock.LockManager, held *redislock.Lock) error{
		"acquire": func(m *redislock.LockManager, _ *redislock.Lock) error {
			return m.Lock(ctx, "key", time.Minute).Wait().Err
		},
		"release": func(_ *redislock.LockManager, held *redislock.Lock) error { return held.Unlock() },
		"extend":  func(_ *redislock.LockManager, held *redislock.Lock) error { return held.Extend(ctx, time.Hour) },
	}
	troubles := map[string]func(b *harness.Bubble, w *harness.Wire){
		"refused": func(b *harness.Bubble, w *harness.Wire) {
			w.Next.Store(new(harness.Fate))
			b.Server.SetError("LOADING Redis is loading the dataset in memory")
			time.AfterFunc(time.Second, func() { b.Server.SetError("") })
		},
		"cut": func(_ *harness.Bubble, w *harness.Wire) { w.Next.Store(&harness.Fate{Lost: true}) },
	}
	for name, call := range calls {
		for trouble, begin := range troubles {
			t.Run(name+" "+trouble, func(t *testing.T) {
				harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
					w := harness.NewWire(b)
					held := harness.Acquire(t, b.Manager, "held", time.Minute)
					require.NoError(t, held.Extend(ctx, time.Minute))
					b.Silence()
					start := time.Now()
					result := make(chan error, 1)
					go func() { result <- call(b.Manager, held) }()
					synctest.Wait()
					begin(b, w)
					require.NoError(t, <-result)
					require.Nil(t, w.Next.Load(), "it was not sent again")
					require.Less(t, time.Since(start), 2*time.Second)
				})
			})
		}
	}
}

// A claim that comes late finds the key taken: by another copy of itself, whose answer is
// lost.
func TestAcquireRecognizesTheKeyTakenByItsHedge(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		w.Next.Store(&harness.Fate{Before: 400 * time.Millisecond}) // less than two stalls: it is sent twice
		result := make(chan error, 1)
		go func() {
			l, err := b.Manager.TryLock(ctx, "key", time.Hour)
			if err == nil {
				err = l.Unlock()
			}
			result <- err
		}()
		synctest.Wait()
		w.Next.Store(&harness.Fate{After: 2 * time.Second, Lost: true})
		require.NoError(t, <-result, "its own key was taken for another's")
		time.Sleep(3 * time.Second)
		require.False(t, b.Server.Exists("key"))
	})
}

// Two readers get the key, each for so short a time that it is over before they hear of it. Both ask again, and it is
// another's by then. Both are served later on.
func TestTwoWaitersWithExpiredGrantsAreBothServed(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		const ttl = 20 * time.Millisecond
		other := b.Another(t)
		require.NoError(t, heldElsewhere(t, b, other, "key").Unlock()) // so that the next join straight away
		harness.Serve(t, b.Manager.Lock(ctx, "key", time.Minute))      // and are listened for

		w := harness.NewWire(b)
		w.Next.Store(&harness.Fate{After: 100 * time.Millisecond})
		gone, cancel := context.WithCancel(ctx)
		b.Manager.Lock(gone, "key", time.Minute) // holds up the next two, who are sent together
		synctest.Wait()
		first, second := b.Manager.RLock(ctx, "key", ttl), b.Manager.RLock(ctx, "key", ttl+time.Millisecond) // no group
		cancel()

		var together atomic.Bool
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			at := slices.IndexFunc(cmds, func(cmd redis.Cmder) bool { return isAcquireOf(cmd, second) })
			if at < 1 || together.Swap(true) {
				return next(ctx, cmds)
			}
			require.NoError(t, next(ctx, cmds))
			time.Sleep(2 * ttl)
			require.False(t, b.Server.Exists("key"))
			return b.Server.Set("key", "foreign")
		}))
		time.Sleep(200 * time.Millisecond)
		require.True(t, together.Load(), "they were not sent together")
		b.Server.Del("key")
		for _, l := range []*redislock.Lock{first, second} {
			select {
			case <-l.Settled():
				require.NoError(t, l.Wait().Err)
				_ = l.Unlock()
			case <-time.After(time.Minute):
				t.Error("one of them is not asked for any more")
			}
		}
	})
}

func isAcquireOf(cmd redis.Cmder, l *redislock.Lock) bool {
	return harness.IsAcquire(cmd) && slices.Contains(cmd.Args(), any(l.Value()))
}

// leaveQueue takes the waiters of a bubble out of the queue, as a handover does that finds
// nobody who listens for them.
func leaveQueue(t *testing.T, b *harness.Bubble, key string, locks ...*redislock.Lock) {
	t.Helper()
	queue := protocol.KeysOf(key).Queue
	line, err := b.Server.ZMembers(queue)
	require.NoError(t, err)
	for _, l := range locks {
		at := slices.IndexFunc(line, func(member string) bool { return strings.HasSuffix(member, ":"+l.Value()) })
		require.GreaterOrEqual(t, at, 0)
		_, err := b.Server.ZRem(queue, line[at])
		require.NoError(t, err)
	}
}

// Two callers of a process lose their places in the line. The first of them finds that out
// as it looks, and its company comes back with it: also if the answer to the look is lost,
// and if the look makes it the holder. Without keyspace events: whoever asks for them, and
// is refused, looks at the line when it asks again.
func TestLocalWaitersRejoinTogetherAfterLosingTheirPositions(t *testing.T) {
	harness.SkipIfShort(t)
	for name, test := range map[string]struct {
		fate harness.Fate
		free bool
	}{
		"answered":        {},
		"answer lost":     {fate: harness.Fate{After: 100 * time.Millisecond, Lost: true}},
		"sent twice":      {fate: harness.Fate{After: 400 * time.Millisecond}},
		"gets the key":    {free: true},
		"gets it unheard": {fate: harness.Fate{After: 100 * time.Millisecond, Lost: true}, free: true},
	} {
		t.Run(name, func(t *testing.T) {
			b := &harness.Bubble{Own: []redislock.Option{redislock.WithKeyspaceEvents(redislock.KeyspaceOff)}}
			harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
				const ttl = 10 * time.Second
				other := b.Another(t)
				holder := heldElsewhere(t, b, other, "key")
				start := time.Now()
				first, second := b.Manager.Lock(ctx, "key", ttl), b.Manager.Lock(ctx, "key", ttl)
				time.Sleep(5 * time.Second)
				third := other.Manager.Lock(ctx, "key", ttl)
				time.Sleep(3600 * time.Millisecond) // each manager looks once a second: the first's at 9 s, the third's at 9.5 s
				require.Equal(t, 3, harness.Waiters(t, b.Client, "key"))
				leaveQueue(t, b, "key", first, second)
				w := harness.NewWire(b)
				if test.fate != (harness.Fate{}) {
					w.Next.Store(&test.fate)
				}
				if test.free {
					b.Server.Del("key")
				}
				time.Sleep(time.Until(start.Add(ttl + 1900*time.Millisecond)))
				require.Nil(t, w.Next.Load(), "nobody has looked")
				if test.free {
					require.NoError(t, first.Err())
					require.NotZero(t, first.Token())
					require.Equal(t, 2, harness.Waiters(t, b.Client, "key"))
				} else {
					require.Equal(t, 3, harness.Waiters(t, b.Client, "key"))
					require.NoError(t, holder.Unlock())
				}
				for _, l := range []*redislock.Lock{first, second, third} {
					require.NoError(t, l.Wait().Err)
					if l != third {
						require.Zero(t, third.Token(), "overtook those before it")
					}
					require.NoError(t, l.Unlock())
				}
			})
		})
	}
}

// A lock is lost before the first request for it, which was long under way, has it join
// the line once more. Unlock takes it out again, though the answer is lost.
func TestUnlockOfALostLockLeavesTheQueue(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		holder := heldElsewhere(t, b, other, "key")
		w := harness.NewWire(b)
		w.Next.Store(&harness.Fate{Before: harness.Lateness, After: 10 * time.Second, Lost: true})
		l := b.Manager.Lock(ctx, "key", time.Second)
		time.Sleep(300 * time.Millisecond)
		require.NoError(t, holder.Unlock())
		require.NoError(t, l.Wait().Err)
		<-l.Done()
		holder = harness.Acquire(t, other.Manager, "key", time.Hour)
		time.Sleep(harness.Lateness)
		require.Equal(t, 1, harness.Waiters(t, b.Client, "key"), "the first request was not carried out late")
		require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
		time.Sleep(100 * time.Millisecond)
		require.Zero(t, harness.Waiters(t, b.Client, "key"), "stands in line when all is over")
		require.NoError(t, holder.Unlock())
	})
}

// Redis hands the key over to a caller in the same process, whose owner value is not the
// library's. The answer that tells so comes after that to a copy, which found the key
// taken: the caller has the key all the same.
func TestHandoverWithADelayedMessage(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		holder := harness.Acquire(t, b.Manager, "key", time.Hour)
		next := b.Manager.Lock(ctx, "key", time.Minute, redislock.WithValue("worker-1"))
		time.Sleep(5 * time.Second) // no look is due
		start := time.Now()
		w.Next.Store(&harness.Fate{After: time.Second})
		require.NoError(t, holder.Unlock())
		require.NoError(t, next.Wait().Err)
		require.Less(t, time.Since(start), 3*time.Second)
		require.NoError(t, next.Unlock())
	})
}

// A claim is carried out when all that it was for is over, and begins a fence: that gets a
// time to live.
func TestTokenCounterCreatedByALateAcquireExpires(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		for range 2 { // the first by script
			require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		}
		w.Next.Store(&harness.Fate{Before: time.Second})
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		b.Server.FlushAll()
		time.Sleep(5 * time.Second)
		require.False(t, b.Server.Exists("key"))
		require.True(t, b.Server.Exists(protocol.FenceKey), "the claim was to begin a fence")
		require.Equal(t, 24*time.Hour, b.Server.TTL(protocol.FenceKey).Round(time.Minute))
	})
}

// The answer to a claim is lost, which has begun a fence, and its caller has gone: the
// fence does not stay for ever, also if Redis does not answer for some seconds.
func TestTokenCounterCreatedByAnUnansweredAcquireExpires(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for range 2 { // the first by script
			require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		}
		b.Server.FlushAll()
		require.NoError(t, b.Server.Set("key", "foreign"))
		w := harness.NewWire(b)
		w.Next.Store(&harness.Fate{After: 200 * time.Millisecond, Lost: true})
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, b.Manager.Lock(short, "key", time.Minute).Wait().Err, context.DeadlineExceeded)
		b.Server.SetError("LOADING Redis is loading the dataset in memory")
		time.Sleep(2 * time.Second)
		b.Server.SetError("")
		require.Zero(t, b.Server.TTL(protocol.FenceKey), "the claim was to begin a fence")
		time.Sleep(3 * time.Second)
		require.Equal(t, 24*time.Hour, b.Server.TTL(protocol.FenceKey).Round(time.Minute))
	})
}

// A waiter is passed over while nothing can be told to its process. Then a server takes
// over whose clock is behind: who joins there stands behind the one who comes back.
func TestNewWaitersQueueBehindASkippedWaiter(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		holder := heldElsewhere(t, b, other, "key")
		passed := b.Manager.Lock(ctx, "key", 10*time.Second)
		synctest.Wait()
		next := other.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		b.Deafen()
		synctest.Wait()
		require.NoError(t, holder.Unlock())
		synctest.Wait()
		require.NotZero(t, next.Token(), "the one that cannot be told was not passed over")

		b.Server.SetTime(time.Now().Add(-time.Hour))
		newcomer := other.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		b.Deaf.Store(false)
		time.Sleep(time.Second)
		require.NoError(t, next.Unlock())
		require.NoError(t, passed.Wait().Err)
		require.Zero(t, newcomer.Token(), "overtook who came before")
		require.NoError(t, passed.Unlock())
		harness.Serve(t, newcomer)
	})
}

// Likewise where one of those who were passed over is back, and another is not yet.
func TestNewWaitersQueueBehindAllSkippedWaiters(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		k, ahead := protocol.KeysOf("key"), float64(time.Now().Add(time.Hour).UnixMicro())
		require.NoError(t, b.Server.Set("key", "foreign"))
		require.NoError(t, b.Client.Do(ctx, "zadd", k.Queue, ahead, "other:1000:1:1x1:back").Err())
		require.NoError(t, b.Client.Do(ctx, "zadd", k.Skipped, ahead+100, "other:1000:2:1x1:away").Err())
		newcomer := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		line := b.Client.ZRangeWithScores(ctx, k.Queue, 0, -1).Val()
		require.Len(t, line, 2)
		require.Greater(t, line[1].Score, ahead+100)
		require.NoError(t, newcomer.Unlock())
	})
}

// The turn of a waiter comes while its look at the line lies in a silent connection. When it
// releases, the next one gets the key at once, and not when the look has timed out.
func TestReleaseDoesNotWaitForAStalledRecheck(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		holder := harness.Acquire(t, b.Manager, "key", time.Minute)
		second := b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(10 * time.Millisecond) // it looks soon, as the key's events are subscribed to
		third := b.Manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		w.Next.Store(&harness.Fate{Before: 5 * time.Second, Lost: true})
		time.Sleep(100 * time.Millisecond)
		require.Nil(t, w.Next.Load(), "nobody has looked")
		require.NoError(t, holder.Unlock())
		require.NoError(t, second.Wait().Err)
		harness.RequireTakesAtMost(t, time.Second, func() {
			require.NoError(t, second.Unlock())
			require.NoError(t, third.Wait().Err)
		})
		require.NoError(t, third.Unlock())
	})
}

// A call is cancelled while its request lies in a silent connection. The next call gets the
// free key soon, and not when the request has timed out.
func TestCancelledCallDoesNotHoldUpTheNext(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		b.Silence()
		leaving, cancel := context.WithCancel(ctx)
		b.Manager.Lock(leaving, "key", time.Minute)
		synctest.Wait()
		next := b.Manager.Lock(ctx, "key", time.Minute)
		cancel()
		harness.RequireTakesAtMost(t, time.Second, func() { require.NoError(t, next.Wait().Err) })
		require.NoError(t, next.Unlock())
	})
}

// A holder has died. The first here looks at the key as the lease ends, over a silent
// connection, and is cancelled then: the next one looks soon all the same.
func TestCancelledRecheckDoesNotBlockTheNextCaller(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		const lease = 10 * time.Second
		require.NoError(t, b.Client.Set(ctx, "key", "dead", lease).Err())
		ends := time.Now().Add(lease)
		leaving, cancel := context.WithCancel(ctx)
		b.Manager.Lock(leaving, "key", time.Minute)
		time.Sleep(time.Second)
		next := b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(time.Until(ends) - 100*time.Millisecond)
		b.Silence()
		time.Sleep(time.Until(ends) + 50*time.Millisecond)
		cancel()
		harness.RequireTakesAtMost(t, time.Second, func() { require.NoError(t, next.Wait().Err) })
		require.NoError(t, next.Unlock())
	})
}
