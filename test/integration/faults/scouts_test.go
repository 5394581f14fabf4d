package faults

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/test/integration/harness"
)

// The hook imitates CLIENT PAUSE WRITE, which blocks every script.
func TestScoutsLeaveHalfOfASmallPool(t *testing.T) {
	small := &harness.Bubble{Options: func(o *redis.Options) { o.PoolSize = 10 }}
	harness.InBubbleOf(t, small, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		b.FillPools(t)
		connections := int32(b.Dialed())
		var blocked atomic.Int32
		resume := make(chan struct{})
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			harness.AsIfWritten(cmds)
			if harness.IsScript(cmds[0], "scout.lua") {
				blocked.Add(1)
			}
			<-resume
			return next(ctx, cmds)
		}))
		defer close(resume)
		_, err := b.Manager.Inspect(ctx, "key")
		require.Error(t, err)
		require.Positive(t, blocked.Load())
		require.LessOrEqual(t, blocked.Load(), connections/2)
	})
}

// pauseWrites imitates CLIENT PAUSE WRITE until resume is closed. It returns the most pipelines that were blocked at once.
// The client cannot give up a scout that the hook holds, so this is the worst case.
func pauseWrites(b *harness.Bubble, resume <-chan struct{}) (most func() int) {
	var mu sync.Mutex
	blocked, peak := 0, 0
	count := func(change int) int {
		mu.Lock()
		defer mu.Unlock()
		blocked += change
		peak = max(peak, blocked)
		return peak
	}
	b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		if !harness.IsGreeting(cmds) {
			harness.AsIfWritten(cmds)
			count(1)
			<-resume
			count(-1)
		}
		return next(ctx, cmds)
	}))
	return func() int { return count(0) }
}

// Locks, queries and conversions have lanes of their own, and one budget.
func TestAllLanesShareOneBudget(t *testing.T) {
	pool := &harness.Bubble{Options: func(o *redis.Options) { o.PoolSize = 10 }}
	harness.InBubbleOf(t, pool, func(t *testing.T, b *harness.Bubble) {
		held := harness.Acquire(t, b.Manager, "held", time.Minute)
		b.FillPools(t)
		connections := int(b.Dialed())
		resume := make(chan struct{})
		most := pauseWrites(b, resume)
		var calls sync.WaitGroup
		calls.Go(func() { assert.NoError(t, held.Downgrade(ctx)) })
		for i := range 20 {
			key := fmt.Sprint("key", i)
			calls.Go(func() {
				assert.NoError(t, b.Manager.Do(ctx, key, time.Minute, func(context.Context) error { return nil }))
			})
			calls.Go(func() {
				_, err := b.Manager.Inspect(ctx, key)
				assert.NoError(t, err)
			})
			time.Sleep(200 * time.Millisecond)
		}
		close(resume)
		calls.Wait()
		require.LessOrEqual(t, most(), connections/2+1, "half of the connections, and one scout")
		require.NoError(t, held.Unlock())
	})
}

// A wrapped client with a long ReadTimeout gets further scouts for its silent connections, but not for a server that hangs.
func TestPatientClientKeepsItsConnectionsInALongPause(t *testing.T) {
	for _, size := range []int{10, 20} {
		patient := &harness.Bubble{Wrapped: true, Options: func(o *redis.Options) { o.PoolSize, o.ReadTimeout = size, 30*time.Second }}
		harness.InBubbleOf(t, patient, func(t *testing.T, b *harness.Bubble) {
			held := harness.Acquire(t, b.Manager, "key", time.Minute)
			synctest.Wait()
			resume := make(chan struct{})
			most := pauseWrites(b, resume)
			_ = held.Unlock() // which gives up after 10 s
			close(resume)
			connections := size + goredis.PipelinePoolSize(b.Client, b.Client.Options())
			require.LessOrEqual(t, most(), connections/2+2, "half of the connections, and a scout every 5 s")
		})
	}
}

// With WithReplicas, each batch asks whether one of the other kind is due too. That must end, although the budget is used up.
func TestPauseWithReplicasEnds(t *testing.T) {
	replicated := &harness.Bubble{Own: []redislock.Option{redislock.WithReplicas(1, 100*time.Millisecond)}}
	harness.InBubbleOf(t, replicated, func(t *testing.T, b *harness.Bubble) {
		_, err := b.Manager.Inspect(ctx, "key")
		require.NoError(t, err)
		resume := make(chan struct{})
		pauseWrites(b, resume)
		var calls sync.WaitGroup
		for _, key := range []string{"a", "b", "c", "d"} { // which use up the budget
			calls.Go(func() { _, _ = b.Manager.Inspect(ctx, key) })
			time.Sleep(300 * time.Millisecond)
		}
		l := b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(3 * time.Second)
		close(resume)
		calls.Wait()
		require.ErrorContains(t, l.Wait().Err, "0 of 1 replicas confirmed it", "Redis has answered")
	})
}

// emptySyncPools keeps timers from entering or leaving a bubble: go-redis waits for a connection with one from a sync.Pool.
func emptySyncPools() {
	runtime.GC()
	runtime.GC()
}

// These clients wait for a silent connection for longer than a call lasts.
func TestPatientClientsPassSilentConnections(t *testing.T) {
	for name, kind := range map[string]struct {
		wrapped      bool
		limiter      redis.Limiter
		pool, silent int
	}{
		"wrapped":                {true, nil, 4, 3},
		"wrapped, a larger pool": {true, nil, 20, 17},
		"with a limiter":         {false, new(failureCounter), 4, 3},
	} {
		t.Run(name, func(t *testing.T) {
			emptySyncPools()
			defer emptySyncPools()
			small := &harness.Bubble{Wrapped: kind.wrapped, Options: func(o *redis.Options) {
				o.PoolSize, o.ReadTimeout, o.Limiter = kind.pool, 30*time.Second, kind.limiter
			}}
			harness.InBubbleOf(t, small, func(t *testing.T, b *harness.Bubble) {
				require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
				b.FillMainPool(t, kind.silent)
				b.Silence()
				l, err := b.Manager.TryLock(ctx, "key", time.Minute)
				require.NoError(t, err)
				require.NoError(t, l.Unlock())
				time.Sleep(time.Minute) // until the silent connections are given up
			})
		})
	}
}

// The manager does not know the round trip yet, so each copy waits for a second.
func TestFirstCallPassesAPoolOfSilentConnections(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		b.FillPools(t)
		b.Silence()
		l, err := b.Manager.TryLock(ctx, "key", time.Minute)
		require.NoError(t, err)
		require.NoError(t, l.Unlock())
	})
}

// A wrapped client's scouts keep their connections. Without a pool for pipelines, they meet all those of the main pool.
func TestWrappedClientPassesSilentConnections(t *testing.T) {
	wrapped := &harness.Bubble{Wrapped: true, Options: func(o *redis.Options) { o.PoolSize, o.PipelinePoolSize = 20, -1 }}
	harness.InBubbleOf(t, wrapped, func(t *testing.T, b *harness.Bubble) {
		_, err := b.Manager.Inspect(ctx, "key")
		require.NoError(t, err)
		b.FillMainPool(t, 12)
		b.Silence()
		_, err = b.Manager.Inspect(ctx, "key")
		require.NoError(t, err)
	})
}

// Each scout that is given up costs a connection. Many managers must not flood a server that hangs with new ones.
func TestScoutsDialTwiceASecondAtMost(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		b.FillPools(t)
		b.Frozen.Store(true)
		var scouts atomic.Int32
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if harness.IsScript(cmds[0], "scout.lua") {
				scouts.Add(1)
			}
			return next(ctx, cmds)
		}))
		l := b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(2 * time.Second) // for the idle connections
		scouts.Store(0)
		time.Sleep(2 * time.Second)
		require.Positive(t, scouts.Load())
		require.LessOrEqual(t, scouts.Load(), int32(4))
		b.Frozen.Store(false)
		harness.RequireTakesAtMost(t, time.Second, func() { require.NoError(t, l.Wait().Err) })
		require.NoError(t, l.Unlock())
	})
}

// A circuit breaker would count scouts that are given up, and then refuse the application's commands.
func TestShortStallDoesNotTripALimiter(t *testing.T) {
	var breaker failureCounter
	limited := &harness.Bubble{Options: func(o *redis.Options) { o.Limiter = &breaker }}
	harness.InBubbleOf(t, limited, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		b.FillPools(t)
		b.Frozen.Store(true)
		l := b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(2 * time.Second)
		require.Zero(t, breaker.timeouts.Load())
		b.Frozen.Store(false)
		require.NoError(t, l.Wait().Err)
		require.NoError(t, l.Unlock())
	})
}

type failureCounter struct{ timeouts atomic.Int32 }

func (*failureCounter) Allow() error { return nil }

func (c *failureCounter) ReportResult(err error) {
	if os.IsTimeout(err) {
		c.timeouts.Add(1)
	}
}

// Descriptions are bookkeeping: those that a hung server holds up are dropped after 5 s (G9), and not sent later.
func TestUnsentBookkeepingIsDropped(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		synctest.Wait()
		resume := make(chan struct{})
		var described atomic.Int32
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if harness.IsScript(cmds[0], "describe.lua") || harness.IsScript(cmds[0], "erase.lua") || harness.IsScript(cmds[0], "scout.lua") {
				harness.AsIfWritten(cmds)
				<-resume
			}
			for _, cmd := range cmds {
				if harness.IsScript(cmd, "describe.lua") && cmd.Args()[3] == "late" {
					described.Add(1)
				}
			}
			return next(ctx, cmds)
		}))
		note := redislock.WithNote(map[string]string{"job": "report"})
		for i := range 8 { // which use up the budget
			require.NoError(t, harness.Acquire(t, b.Manager, fmt.Sprint("key", i), time.Minute, note).Unlock())
			time.Sleep(300 * time.Millisecond)
		}
		require.NoError(t, harness.Acquire(t, b.Manager, "late", time.Minute, note).Unlock())
		time.Sleep(5500 * time.Millisecond)
		close(resume)
		time.Sleep(time.Second)
		require.Zero(t, described.Load())
	})
}
