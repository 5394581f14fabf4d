package api

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestLeaseIsValidForTheTTLLessDrift(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		before := time.Now()
		l := harness.Acquire(t, b.Manager, "key", 30*time.Second)
		require.Equal(t, before.Add(30*time.Second-300*time.Millisecond), l.ValidUntil())
		require.Equal(t, l.ValidUntil(), l.Wait().ValidUntil)
		require.NoError(t, l.Unlock())
	})
}

func TestLossIsSignalledByValidUntil(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", 31*time.Second)
		<-l.Done()
		require.False(t, time.Now().After(l.ValidUntil()), "the signal came after ValidUntil")
		require.WithinDuration(t, l.ValidUntil(), time.Now(), 10*time.Millisecond)
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		err := l.Unlock()
		require.ErrorIs(t, err, redislock.ErrNotHeld)
		require.ErrorIs(t, err, redislock.ErrLost)
		synctest.Wait()
		require.False(t, b.Server.Exists("key"), "Unlock of a lost lock still cleans up")
	})
}

// Nobody has to listen for a loss to be noticed.
func TestLossIsDetectedByAnyAccessor(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Second)
		time.Sleep(2 * time.Second)
		require.ErrorIs(t, l.Extend(ctx, time.Second), redislock.ErrLost)
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		require.True(t, harness.IsClosed(l.Done()))

		l = harness.Acquire(t, b.Manager, "key", time.Second)
		time.Sleep(2 * time.Second)
		require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
	})
}

func TestExtendProlongsTheLease(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", 10*time.Second)
		done := l.Done()
		time.Sleep(9 * time.Second)
		before := time.Now()
		require.NoError(t, l.Extend(ctx, 20*time.Second))
		require.Equal(t, before.Add(20*time.Second-200*time.Millisecond), l.ValidUntil())
		require.Equal(t, 20*time.Second, b.Server.TTL("key"))
		time.Sleep(19 * time.Second)
		require.False(t, harness.IsClosed(done))
		<-done
		require.False(t, time.Now().After(l.ValidUntil()))
	})
}

// An extension that arrives late, after a longer one, takes nothing away.
func TestExtendNeverShortens(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		until := l.ValidUntil()
		require.NoError(t, l.Extend(ctx, time.Second))
		require.Equal(t, time.Minute, b.Server.TTL("key"))
		require.Equal(t, until, l.ValidUntil())
		require.NoError(t, l.Unlock())
	})
}

func TestExtendOfARemovedLockReportsTheLoss(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		require.NoError(t, b.Server.Set("key", "foreign"))
		err := l.Extend(ctx, time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotHeld)
		require.ErrorIs(t, err, redislock.ErrLost)
		require.True(t, harness.IsClosed(l.Done()))
		require.Zero(t, b.Server.TTL("key"), "another's lock was extended")
		got, _ := b.Server.Get("key")
		require.Equal(t, "foreign", got)
	})
}

// The second answer finds the lock lost by the first.
func TestConcurrentExtendsAllReportTheLoss(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		require.NoError(t, b.Server.Set("key", "foreign"))
		var calls sync.WaitGroup
		for range 3 {
			calls.Go(func() { assert.ErrorIs(t, l.Extend(ctx, time.Hour), redislock.ErrLost) })
		}
		calls.Wait()
	})
}

func TestExtendArguments(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		require.ErrorIs(t, l.Extend(ctx, 0), redislock.ErrInvalidArgument)
		var none context.Context
		require.ErrorIs(t, l.Extend(none, time.Second), redislock.ErrInvalidArgument)
		ended, cancel := context.WithCancel(ctx)
		cancel()
		require.ErrorIs(t, l.Extend(ended, time.Second), context.Canceled)
		require.NoError(t, l.Unlock())
		require.ErrorIs(t, l.Extend(ctx, time.Second), redislock.ErrNotHeld)
	})
}

func TestAutoRenewHoldsUntilItsLimit(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		start := time.Now()
		const longest = 61500 * time.Millisecond // ends between two renewals
		l := harness.Acquire(t, b.Manager, "key", 3*time.Second, redislock.WithAutoRenew(longest))
		for range 55 {
			time.Sleep(time.Second)
			require.NoError(t, l.Err())
			got, _ := b.Server.Get("key")
			require.Equal(t, l.Value(), got)
		}
		<-l.Done()
		require.WithinDuration(t, start.Add(longest), time.Now(), 100*time.Millisecond)
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		require.Contains(t, l.Err().Error(), "longest hold")
		time.Sleep(100 * time.Millisecond)
		require.False(t, b.Server.Exists("key"), "held beyond the longest hold")
	})
}

func TestAutoRenewEndsWithTheRelease(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", 3*time.Second, redislock.WithAutoRenew(time.Hour))
		time.Sleep(10 * time.Second)
		require.NoError(t, l.Unlock())
		require.NoError(t, b.Server.Set("key", "foreign"))
		b.Server.SetTTL("key", time.Minute)
		time.Sleep(30 * time.Second)
		require.Equal(t, 30*time.Second, b.Server.TTL("key"))
	})
}

func TestAutoRenewNoticesThatTheKeyIsGone(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", 30*time.Second, redislock.WithAutoRenew(time.Hour))
		time.Sleep(3 * time.Second) // by then all has been asked for that tells of the key, but for the renewals
		b.Server.Del("key")
		start := time.Now()
		<-l.Done()
		require.LessOrEqual(t, time.Since(start), 10*time.Second)
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		require.False(t, b.Server.Exists("key"), "a renewal brought the key back")
	})
}

// All renewals that are due go out in one pipeline.
func TestRenewalsShareARoundTrip(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for i := range 100 {
			harness.Acquire(t, b.Manager, fmt.Sprint("key", i), 30*time.Second, redislock.WithAutoRenew(time.Hour))
		}
		time.Sleep(3 * time.Second) // until the holders' notes are written
		var pipelines atomic.Int32
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if cmds[0].Name() == "evalsha" || cmds[0].Name() == "eval" { // not the client's own greeting
				pipelines.Add(1)
			}
			return next(ctx, cmds)
		}))
		synctest.Sleep(26 * time.Second)
		require.LessOrEqual(t, pipelines.Load(), int32(4))
		require.GreaterOrEqual(t, pipelines.Load(), int32(2))
	})
}

// Of a lease whose grant was long under way less than a TTL is left: it is renewed
// before that ends.
func TestLeaseThatWasGrantedLateIsRenewedInTime(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		w.Next.Store(&harness.Fate{After: 240 * time.Millisecond})
		l := harness.Acquire(t, b.Manager, "key", 300*time.Millisecond, redislock.WithAutoRenew(time.Hour))
		require.Less(t, time.Until(l.ValidUntil()), 100*time.Millisecond, "no late grant")
		time.Sleep(10 * time.Second)
		require.NoError(t, l.Err())
		require.NoError(t, l.Unlock())
	})
}

// More renewals than are answered before a batch counts as stalled go out in
// several, and each once.
func TestManyRenewalsGoOutInSeveralBatches(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		// The server has the script: else the second batch may come before the first,
		// which has it along, and is sent again.
		warm := harness.Acquire(t, b.Manager, "warm", time.Minute)
		require.NoError(t, warm.Extend(ctx, time.Minute))
		require.NoError(t, warm.Unlock())
		var locks []*redislock.Lock
		for i := range 1201 {
			locks = append(locks, harness.Acquire(t, b.Manager, fmt.Sprint("key", i), 30*time.Second, redislock.WithAutoRenew(time.Hour)))
		}
		var mu sync.Mutex
		most, renewed := 0, make(map[any]int) // how often, by key
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			mu.Lock()
			n := 0
			for _, cmd := range cmds {
				if args := cmd.Args(); len(args) == 6 && (args[0] == "evalsha" || args[0] == "eval") { // extend.lua
					renewed[args[3]]++
					n++
				}
			}
			most = max(most, n)
			mu.Unlock()
			return next(ctx, cmds)
		}))
		time.Sleep(15 * time.Second)
		mu.Lock()
		defer mu.Unlock()
		require.Len(t, renewed, len(locks))
		for key, times := range renewed {
			require.Equal(t, 1, times, key)
		}
		require.Equal(t, 500, most)
		for _, l := range locks {
			require.Greater(t, time.Until(l.ValidUntil()), 20*time.Second, l.Key())
		}
	})
}

// Unlock waits for one TTL at most, each for its own: whoever came first, and has
// the longest TTL, does not have others wait for as long.
func TestUnlockWaitsForATTLAtMost(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var locks []*redislock.Lock
		ttls := []time.Duration{2500 * time.Millisecond, 1700 * time.Millisecond, time.Second, 2 * time.Second}
		for i, ttl := range ttls { // shorter than the client waits for an answer
			locks = append(locks, harness.Acquire(t, b.Manager, fmt.Sprint("key", i), ttl))
		}
		b.Frozen.Store(true)
		var took [4]time.Duration
		var wg sync.WaitGroup
		for i, l := range locks {
			wg.Go(func() {
				start := time.Now()
				err := l.Unlock()
				took[i] = time.Since(start)
				assert.ErrorIs(t, err, context.DeadlineExceeded)
			})
			time.Sleep(100 * time.Millisecond)
		}
		wg.Wait()
		require.Equal(t, ttls, took[:])
		b.Frozen.Store(false)
		time.Sleep(10 * time.Second) // until the manager has given up too
	})
}

// With Redis frozen and a renewal in flight, Done closes by the last confirmed
// ValidUntil. node-redlock and rueidislock tell much later.
func TestLossWhileARenewalIsInFlight(t *testing.T) {
	for _, ttl := range []time.Duration{3 * time.Second, 30 * time.Second} { // no longer and longer than the client waits
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			l := harness.Acquire(t, b.Manager, "key", ttl, redislock.WithAutoRenew(time.Hour))
			time.Sleep(ttl * 11 / 6) // not when a renewal is due
			confirmed := l.ValidUntil()
			b.Frozen.Store(true)
			<-l.Done()
			require.Equal(t, confirmed, l.ValidUntil())
			require.False(t, time.Now().After(confirmed))
			require.ErrorIs(t, l.Err(), redislock.ErrLost)
		})
	}
}

// A lease that has run out before the reply is there is not returned as success
// (node-redlock #369).
func TestExpiredGrantIsNotASuccess(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		harness.Acquire(t, b.Manager, "other", time.Minute) // the connection is up
		var slow atomic.Bool
		slow.Store(true)
		b.AddHook(slowReplies(&slow, 2*time.Second))

		_, err := b.Manager.TryLock(ctx, "key", time.Second)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		r := b.Manager.Lock(ctx, "key", time.Second).Wait()
		require.ErrorIs(t, r.Err, redislock.ErrNotAcquired)

		l := b.Manager.Lock(ctx, "key", time.Second)
		time.Sleep(3 * time.Second)
		slow.Store(false)
		r = l.Wait()
		require.NoError(t, r.Err)
		require.True(t, time.Now().Before(r.ValidUntil))
		require.NoError(t, l.Unlock())
		// A copy of the request waits for a connection that takes 2 s to set up, and may take
		// the key 1 s from now, for nobody. It is removed as soon as that is known.
		for range 30 {
			synctest.Sleep(100 * time.Millisecond)
			require.False(t, b.Server.Exists("key"))
		}
	})
}

// slowReplies has the client read replies late, while that is on.
func slowReplies(on *atomic.Bool, delay time.Duration) harness.PipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		err := next(ctx, cmds)
		if on.Load() {
			time.Sleep(delay)
		}
		return err
	}
}

// A network slower than the library's patience with a connection: an extension
// is sent again, but does not go on by itself for ever.
func TestSlowRoundTripsDoNotMultiplyExtensions(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", 4*time.Second)
		renewed := harness.Acquire(t, b.Manager, "renewed", 2*time.Second, redislock.WithAutoRenew(6*time.Second))
		start := time.Now()
		var slow atomic.Bool
		slow.Store(true)
		b.AddHook(slowReplies(&slow, 300*time.Millisecond))
		require.NoError(t, l.Extend(ctx, 4*time.Second))
		<-l.Done()
		require.Less(t, time.Since(start), 5*time.Second)
		<-renewed.Done()
		require.LessOrEqual(t, time.Since(start), 6*time.Second)
		require.ErrorContains(t, renewed.Err(), "longest hold")
		time.Sleep(time.Second)
		require.False(t, b.Server.Exists("key"))
		require.False(t, b.Server.Exists("renewed"))
	})
}

// Redis out of reach during a renewal: what was to be renewed then is not held
// for longer than it may on that account.
func TestOutageDoesNotExtendTheMaximumHold(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		start := time.Now()
		l := harness.Acquire(t, b.Manager, "key", 5*time.Second, redislock.WithAutoRenew(11*time.Second))
		time.Sleep(9 * time.Second)
		b.Server.SetError("BUSY Redis is busy running a script.")
		time.Sleep(1500 * time.Millisecond)
		b.Server.SetError("")
		<-l.Done()
		require.LessOrEqual(t, time.Since(start), 11*time.Second)
	})
}

// A Redis that is busy gets the release later; the caller does not have to see
// to it.
func TestReleaseSurvivesABusyRedis(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", 30*time.Second)
		b.Server.SetError("BUSY Redis is busy running a script.")
		time.AfterFunc(3*time.Second, func() { b.Server.SetError("") })
		require.NoError(t, l.Unlock())
		require.False(t, b.Server.Exists("key"))
	})
}
