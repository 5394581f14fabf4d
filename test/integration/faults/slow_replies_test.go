package faults

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

// However slow the answer is, a lease counts from before the request was sent.
func TestValidityCountsFromTheRequest(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		const ttl = 10 * time.Second
		slowly := func() time.Time {
			w.Next.Store(&harness.Fate{After: 200 * time.Millisecond})
			return time.Now()
		}

		sent := slowly()
		l := harness.Acquire(t, b.Manager, "key", ttl)
		require.Equal(t, sent.Add(ttl-ttl/100), l.ValidUntil(), "plain commands")

		sent = slowly()
		require.NoError(t, l.Extend(ctx, 2*ttl))
		require.Equal(t, sent.Add(2*(ttl-ttl/100)), l.ValidUntil(), "an extension")

		next := b.Manager.Lock(ctx, "key", ttl)
		time.Sleep(5500 * time.Millisecond) // no look is due, which would tell as well, nor is CONFIG asked for again
		sent = slowly()
		require.NoError(t, l.Unlock())
		require.NoError(t, next.Wait().Err)
		require.Equal(t, sent.Add(ttl-ttl/100), next.ValidUntil(), "a handover")
		_, err := b.Manager.TryLock(ctx, "key", ttl)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NoError(t, next.Unlock())

		sent = slowly() // not by plain commands, as the key was found taken just now
		l = harness.Acquire(t, b.Manager, "key", ttl)
		require.Equal(t, sent.Add(ttl-ttl/100), l.ValidUntil(), "the script")
		require.NoError(t, l.Unlock())
	})
}

// Two extensions share a pipeline whose connection fails between their answers. The
// first one's counts: it is told at once, although Redis is out of reach since.
func TestReplyReceivedBeforeAConnectionFailureIsUsed(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		held := []*redislock.Lock{harness.Acquire(t, m, "first", time.Minute), harness.Acquire(t, m, "second", time.Minute)}
		for _, l := range held {
			require.NoError(t, l.Extend(ctx, time.Minute)) // Redis knows the script
		}
		way := map[any]chan struct{}{"one": make(chan struct{}), "another": make(chan struct{})}
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			extensions := 0
			for _, cmd := range cmds {
				switch args := cmd.Args(); {
				case args[0] == "set" && way[args[1]] != nil:
					<-way[args[1]]
				case args[0] == "evalsha" && (args[3] == "first" || args[3] == "second"):
					extensions++
				}
			}
			if extensions == 2 {
				b.LinesLeft.CompareAndSwap(0, 1) // each answer is a line
			}
			return next(ctx, cmds)
		}))
		heal := sync.OnceFunc(func() {
			b.LinesLeft.Store(-1)
			b.Frozen.Store(false)
			close(way["another"])
		})
		defer heal()

		var locks []*redislock.Lock
		for _, key := range []string{"one", "another"} { // as many requests as may be under way
			locks = append(locks, m.Lock(ctx, key, time.Minute))
			synctest.Wait()
		}
		var answered []chan error
		for _, l := range held {
			answer := make(chan error, 1)
			answered = append(answered, answer)
			go func() { answer <- l.Extend(ctx, time.Hour) }()
			synctest.Wait()
		}
		start := time.Now()
		close(way["one"])
		require.NoError(t, <-answered[0])
		require.Equal(t, start, time.Now(), "it has waited for what was under way")
		require.True(t, b.Frozen.Load(), "the pipeline was not cut")
		require.Greater(t, time.Until(held[0].ValidUntil()), time.Minute)
		time.Sleep(5 * time.Second)
		require.Empty(t, answered[1])

		heal()
		require.NoError(t, <-answered[1])
		for _, l := range append(held, locks...) {
			harness.Serve(t, l)
		}
		synctest.Wait()
		require.Equal(t, []string{protocol.FenceKey}, b.Keys())
	})
}

// Cancelled while a request is under way whose answer is lost then: what it did
// in Redis is undone.
func TestCallCancelledBeforeItsReplyIsLost(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		cancelled := func(key string) {
			cancellable, cancel := context.WithCancel(ctx)
			w.Next.Store(&harness.Fate{After: 200 * time.Millisecond, Lost: true})
			l := b.Manager.Lock(cancellable, key, time.Hour)
			time.Sleep(100 * time.Millisecond)
			cancel()
			require.ErrorIs(t, l.Wait().Err, context.Canceled)
			time.Sleep(time.Second)
		}
		cancelled("free")
		require.False(t, b.Server.Exists("free"), "the key is left behind")

		holder := harness.Acquire(t, b.Manager, "taken", time.Hour)
		neighbour := b.Manager.Lock(ctx, "taken", time.Hour) // so that the next joins straight away
		synctest.Wait()
		cancelled("taken")
		require.Equal(t, 1, harness.Waiters(t, b.Client, "taken"), "the place in the line is left behind")
		require.NoError(t, holder.Unlock())
		require.NoError(t, neighbour.Wait().Err)
		require.NoError(t, neighbour.Unlock())
	})
}

// A call whose request is slow is not overtaken by the next call on another
// connection.
func TestCallsDoNotOvertakeASlowOne(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w, j := harness.NewWire(b), harness.WatchJoins(b)
		holder := harness.Acquire(t, b.Manager, "key", time.Hour)
		neighbour := b.Manager.Lock(ctx, "key", time.Hour) // so that the next join straight away
		synctest.Wait()
		w.Next.Store(&harness.Fate{Before: 200 * time.Millisecond})
		first := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		second := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		require.NoError(t, holder.Unlock())
		require.NoError(t, neighbour.Wait().Err)
		require.NoError(t, neighbour.Unlock())
		synctest.Wait()
		require.NotZero(t, first.Token())
		require.Zero(t, second.Token(), "overtook the call before it")
		require.Zero(t, j.Early.Load(), "it was sent too early, and only Redis has kept the order")
		require.NoError(t, first.Unlock())
		require.NoError(t, second.Wait().Err)
		require.NoError(t, second.Unlock())
	})
}

// Close waits for what is under way, and for what that calls for.
func TestCloseWaitsForASlowReply(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		w.Next.Store(&harness.Fate{After: 500 * time.Millisecond})
		l := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		require.NoError(t, b.Manager.Close())
		require.ErrorIs(t, l.Wait().Err, redislock.ErrClosed)
		require.False(t, b.Server.Exists("key"), "the key is left behind")
		synctest.Wait() // for those that are on their last instruction
		require.Empty(t, harness.Goroutines())
		require.True(t, inside.Of(b.Manager).Idle())
	})
}

// Nor does an Unlock amid Close take away from it what it has to wait for.
func TestCloseWaitsForWaitersThatUnlock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		held := harness.Acquire(t, b.Manager, "held", time.Minute)
		require.NoError(t, b.Client.Set(ctx, "key", "foreign", time.Hour).Err())
		waiting := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		require.Equal(t, 1, harness.Waiters(t, b.Client, "key"))

		w.Next.Store(&harness.Fate{After: 500 * time.Millisecond})
		b.Manager.Lock(ctx, "other", time.Hour) // keeps Close busy
		synctest.Wait()
		w.Next.Store(&harness.Fate{Before: 800 * time.Millisecond}) // longer than that
		go func() {
			waiting.Wait()
			_ = waiting.Unlock()
			_ = held.Unlock()
		}()
		require.NoError(t, b.Manager.Close())
		require.Zero(t, harness.Waiters(t, b.Client, "key"), "it has not left the line")
	})
}
