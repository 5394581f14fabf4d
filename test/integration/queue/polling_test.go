package queue

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

func polling(interval time.Duration, more ...redislock.Option) *harness.Bubble {
	return &harness.Bubble{Own: append(more, redislock.WithPolling(interval))}
}

var noEvents = redislock.WithKeyspaceEvents(redislock.KeyspaceOff)

func TestPollingTriesAboutEveryInterval(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubbleOf(t, polling(time.Second, noEvents), func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Client.Set(ctx, "key", "another program", time.Hour).Err())
		served := harness.Turns{T: t}
		for i := range 50 {
			served.Add(i, b.Manager.Lock(ctx, "key", time.Minute))
		}
		time.Sleep(time.Second)
		require.EqualValues(t, 50, b.Manager.Stats().Queued)
		var tries atomic.Int64
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if cmds[0].Args()[1] == protocol.DigestOf("poll.lua") {
				tries.Add(1)
			}
			return next(ctx, cmds)
		}))
		time.Sleep(400 * time.Second)
		require.InDelta(t, 400, tries.Load(), 40)
		require.False(t, b.Server.Exists(protocol.KeysOf("key").Queue))
		require.Nil(t, b.Ear.Load(), "nothing has subscribed")

		b.Server.Del("key")
		freed := time.Now()
		served.RequireInOrder()
		require.LessOrEqual(t, time.Since(freed), 1500*time.Millisecond, "the others follow at once")
	})
}

func TestPollingTriesWhenTheLeaseEnds(t *testing.T) {
	harness.InBubbleOf(t, polling(time.Hour, noEvents), func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Client.Set(ctx, "key", "another program", time.Second).Err())
		began := time.Now()
		harness.Serve(t, b.Manager.Lock(ctx, "key", time.Minute))
		require.Less(t, time.Since(began), 1010*time.Millisecond)
	})
}

func TestPollingTriesAfterAnEvent(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t, "--notify-keyspace-events", "Kgxe")
	client := server.Client(nil)
	require.NoError(t, client.Set(ctx, "key", "another program", time.Hour).Err())
	l := harness.NewManager(t, server.Client(nil), redislock.WithPolling(time.Hour)).Lock(ctx, "key", time.Minute)
	harness.Eventually(t, "it watches the key", func() bool {
		channel := protocol.KeyspaceChannel(0, "key")
		return client.PubSubNumSub(ctx, channel).Val()[channel] == 1
	})
	require.NoError(t, client.Del(ctx, "key").Err())
	harness.Serve(t, l)
}

func TestPollingWaiterSurvivesAnOutage(t *testing.T) {
	harness.InBubbleOf(t, polling(time.Second), func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Client.Set(ctx, "key", "another program", time.Minute).Err())
		first, second := b.Manager.Lock(ctx, "key", time.Minute), b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(time.Second)
		b.Refused.Store(true)
		b.Cut()
		time.Sleep(time.Minute)
		b.Refused.Store(false)
		harness.Serve(t, first)
		harness.Serve(t, second)
	})
}

func TestPollingAndQueueingManagersShareAKey(t *testing.T) {
	harness.InBubbleOf(t, polling(50*time.Millisecond), func(t *testing.T, b *harness.Bubble) {
		queueing, err := redislock.NewLockManager(b.Client)
		require.NoError(t, err)
		defer queueing.Close()
		holder := harness.Acquire(t, b.Manager, "key", time.Hour)
		for i := range 10 {
			waits := []*redislock.LockManager{queueing, b.Manager}[i%2].Lock(ctx, "key", time.Hour)
			time.Sleep(time.Second)
			require.False(t, harness.IsClosed(waits.Settled()))
			require.NoError(t, holder.Unlock())
			synctest.Wait()
			require.True(t, i%2 == 1 || harness.IsClosed(waits.Settled()), "the line is served by the release")
			require.NoError(t, harness.Soon(t, waits).Err)
			require.Greater(t, waits.Token(), holder.Token())
			holder = waits
		}
		require.NoError(t, holder.Unlock())
	})
}

// Callers of this library want the key without a pause. A program that tries every 100 ms still gets it.
func TestPollingDoesNotStarveSlowerPollers(t *testing.T) {
	harness.InBubbleOf(t, polling(50*time.Millisecond, noEvents), func(t *testing.T, b *harness.Bubble) {
		busy, stop := context.WithCancel(ctx)
		defer stop()
		var acquired atomic.Int64
		for range 4 {
			go func() {
				for b.Manager.Do(busy, "key", time.Minute, func(context.Context) error {
					acquired.Add(1)
					time.Sleep(20 * time.Millisecond)
					return nil
				}) == nil {
				}
			}()
		}
		time.Sleep(time.Second + time.Microsecond) // so that no try falls on the very instant of a release
		require.Greater(t, acquired.Load(), int64(40))
		for tries := 0; !b.Client.SetNX(ctx, "key", "another program", time.Second).Val(); tries++ {
			require.Less(t, tries, 100)
			time.Sleep(97 * time.Millisecond)
		}
		stop()
		time.Sleep(time.Second)
	})
}

func TestPollingRejectsCallsThatNeedAQueue(t *testing.T) {
	harness.InBubbleOf(t, polling(time.Second), func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		l := harness.Acquire(t, m, "held", time.Minute)
		_, permit := m.Semaphore("key", 2).Acquire(ctx, 1, time.Minute)
		for _, err := range []error{
			m.RLock(ctx, "key", time.Minute).Wait().Err, permit, m.Semaphore("key", 2).SetLimit(ctx, 3), l.Downgrade(ctx),
		} {
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
			require.ErrorContains(t, err, "WithPolling")
		}
		require.NoError(t, l.Unlock())
		for _, interval := range []time.Duration{-1, 0, time.Microsecond, 2 * time.Hour} {
			_, err := redislock.NewLockManager(b.Client, redislock.WithPolling(interval))
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		}
	})
}
