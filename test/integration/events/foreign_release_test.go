package events

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// The server of a bubble sends no keyspace events.
func TestReleaseByAnotherProgramIsFoundWithoutEvents(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Client.Set(ctx, "key", "another program's", time.Hour).Err())
		l := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Minute)
		b.Server.Del("key")
		closesWithin(t, time.Second+time.Millisecond, l.Settled(), "it looks once a second")
		require.NoError(t, l.Wait().Err)
	})
}

// One check a second would lose nearly every race against the other program's pollers.
func TestShortHoldOfAnotherProgramIsCheckedOften(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Client.Set(ctx, "key", "another program's", time.Hour).Err())
		l := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(300 * time.Millisecond)
		b.Server.Del("key")
		closesWithin(t, 102*time.Millisecond, l.Settled(), "it looks every 100 ms")
		require.NoError(t, l.Wait().Err)
	})
}

// G11: the checks slow down behind a holder that stays, and this library's holders need no extra ones.
func TestChecksWithoutEventsAreFew(t *testing.T) {
	for foreign, most := range map[bool]int32{true: 60 + 35, false: 60 + 10} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			if foreign {
				require.NoError(t, b.Client.Set(ctx, "key", "another program's", time.Hour).Err())
			} else {
				harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
			}
			var checks atomic.Int32
			b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
				checks.Add(int32(harness.JoinsIn(cmds...)))
				return next(ctx, cmds)
			}))
			b.Manager.Lock(ctx, "key", time.Hour)
			time.Sleep(time.Minute)
			require.InDelta(t, most-5, checks.Load(), 5)
		})
	}
}

func TestHolderOfADeletedKeyIsToldWhenAWaiterGetsIt(t *testing.T) {
	for name, opts := range map[string][]redislock.LockOption{"generated value": nil, "chosen value": {redislock.WithValue("job-7")}} {
		for _, waited := range []time.Duration{700 * time.Millisecond, 3300 * time.Millisecond} {
			t.Run(name+" after "+waited.String(), func(t *testing.T) {
				harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
					first := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour, opts...)
					time.Sleep(5 * time.Second) // past the checks with which a holder begins
					next := b.Manager.Lock(ctx, "key", time.Hour)
					time.Sleep(waited)
					b.Server.Del("key")
					require.NoError(t, next.Wait().Err)
					closesWithin(t, 10*time.Millisecond, first.Done(), "the next holder has asked it to check")
					require.ErrorIs(t, first.Err(), redislock.ErrLost)
					require.NoError(t, next.Unlock())
				})
			})
		}
	}
}

// Asking the holder to check needs only the holder's subscription.
func TestHolderOfADeletedKeyIsToldByAWaiterWithoutASubscription(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		first := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		time.Sleep(5 * time.Second) // past the checks with which a holder begins
		next := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(2 * time.Second)
		b.Deafen()
		time.Sleep(1300 * time.Millisecond)
		b.Server.Del("key")
		require.NoError(t, next.Wait().Err)
		closesWithin(t, 10*time.Millisecond, first.Done(), "the next holder has asked it to check")
		require.ErrorIs(t, first.Err(), redislock.ErrLost)
		require.NoError(t, next.Unlock())
	})
}

func TestReadersOfADeletedKeyAreToldWhenAWriterGetsIt(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		readers := []*redislock.Lock{
			harness.AcquireRead(t, b.Another(t).Manager, "key", time.Hour), harness.AcquireRead(t, b.Another(t).Manager, "key", time.Hour),
		}
		time.Sleep(5 * time.Second) // past the checks with which a holder begins
		writer := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(3300 * time.Millisecond)
		b.Server.Del("key")
		require.NoError(t, writer.Wait().Err)
		for _, l := range readers {
			closesWithin(t, 10*time.Millisecond, l.Done(), "the writer has asked it to check")
		}
		require.NoError(t, writer.Unlock())
	})
}
