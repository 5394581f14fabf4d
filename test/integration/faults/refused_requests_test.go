package faults

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/server"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// A Redis that takes no writes for a while is asked again: to release as well.
func TestUnlockIsRetriedWhileRedisRejectsWrites(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	for name, set := range map[string]func(refuse bool) []any{
		"NOREPLICAS": func(refuse bool) []any {
			return []any{"config", "set", "min-replicas-to-write", map[bool]int{true: 1}[refuse]}
		},
		"READONLY": func(refuse bool) []any {
			if refuse {
				return []any{"replicaof", "127.0.0.1", "1"}
			}
			return []any{"replicaof", "no", "one"}
		},
	} {
		for line := range 2 { // the script's first write is another if there is one
			t.Run(fmt.Sprintf("%s/%d", name, line), func(t *testing.T) {
				client := redistest.Start(t).Client(nil)
				m := harness.NewManager(t, client)
				l := harness.Acquire(t, m, "key", time.Minute)
				var waiting []*redislock.Lock
				for range line {
					waiting = append(waiting, m.Lock(ctx, "key", time.Minute))
				}
				harness.AwaitWaiters(t, client, "key", line)
				require.NoError(t, client.Do(ctx, set(true)...).Err())
				time.AfterFunc(300*time.Millisecond, func() { client.Do(ctx, set(false)...) })
				require.NoError(t, l.Unlock())
				for _, next := range waiting {
					harness.Serve(t, next)
				}
				harness.RequireClean(t, client)
			})
		}
	}
}

// What Redis has refused is not asked for again once its caller has gone: there is
// nothing to clean up after that then.
func TestRejectedAcquireOfACancelledCaller(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		time.Sleep(10 * time.Second) // until the manager has told the directory of itself, and has tried SUBSCRIBE
		b.Server.FlushAll()
		var sent atomic.Int32
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			sent.Add(1)
			return next(ctx, cmds)
		}))
		b.Server.SetError("LOADING Redis is loading the dataset in memory")
		leaving, cancel := context.WithCancel(ctx)
		l := b.Manager.Lock(leaving, "key", time.Minute)
		synctest.Wait()
		cancel()
		require.ErrorIs(t, l.Wait().Err, context.Canceled)
		b.Server.SetError("")
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, sent.Load())
		require.Empty(t, b.Keys())
	})
}

// Redis loads its data for some seconds, and refuses new calls all the time. An Unlock is not
// sent again along with each of them: it would have used up its attempts before Redis is back.
func TestRejectedUnlockIsRetriedWithItsOwnBackoff(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		b.Delay.Store(int64(4 * time.Millisecond)) // the way there, for others to come in meanwhile
		b.Server.SetError("LOADING Redis is loading the dataset in memory")
		result := make(chan error, 1)
		go func() { result <- l.Unlock() }()
		for i := range 600 {
			b.Manager.Lock(ctx, fmt.Sprint("other", i), time.Minute, redislock.WithWaitTimeout(300*time.Millisecond))
			time.Sleep(5 * time.Millisecond)
		}
		b.Server.SetError("")
		require.NoError(t, <-result)
		require.False(t, b.Server.Exists("key"))
	})
}

// A cancelled call has taken the key without knowing, as the answer is lost, and Redis loads
// its data for long then. As soon as that is over the key is given back.
func TestKeyOfACancelledCallIsReleasedAfterRedisLoads(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		w.Next.Store(&harness.Fate{After: 200 * time.Millisecond, Lost: true})
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, b.Manager.Lock(short, "key", time.Hour).Wait().Err, context.DeadlineExceeded)
		require.True(t, b.Server.Exists("key"))
		b.Server.SetError("LOADING Redis is loading the dataset in memory")
		time.Sleep(time.Minute)
		b.Server.SetError("")
		time.Sleep(time.Second)
		require.False(t, b.Server.Exists("key"), "left until the lease ends")
	})
}

// Redis stands still, and one call after the other gives up. What they may have taken is
// released over a few connections each, for as long as its lease may last: the requests
// neither multiply nor go on for ever.
func TestReleaseRetriesEndWithTheLeaseWhileRedisHangs(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		const calls = 20
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		b.Frozen.Store(true)
		for i := range calls {
			l := b.Manager.Lock(ctx, fmt.Sprint("key", i), time.Second, redislock.WithWaitTimeout(500*time.Millisecond))
			require.ErrorIs(t, l.Wait().Err, redislock.ErrNotAcquired)
		}
		time.Sleep(20 * time.Second)
		require.LessOrEqual(t, b.Manager.Stats().Requests, 4*calls)
		time.Sleep(5 * time.Minute)
		require.Zero(t, b.Manager.Stats().Requests)
	})
}

// Thousands of callers may have given up, so a release that nobody waits for gets fewer copies than that of Unlock.
func TestBackgroundReleaseIsHedgedOnlyAFewTimes(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		releases := b.SwallowPipelines()
		brief, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, b.Manager.Lock(brief, "key", time.Hour).Wait().Err, context.DeadlineExceeded)
		time.Sleep(time.Minute)
		require.EqualValues(t, server.FewCopies, releases.Load())
		require.Equal(t, 1+server.FewCopies, b.Manager.Stats().Requests, "no further copy waits for a connection")
		time.Sleep(2 * time.Minute)
	})
}
