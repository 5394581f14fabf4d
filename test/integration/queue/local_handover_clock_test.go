package queue

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

// These tests are about what a local handover makes of the server's clock.

// A local handover's requests carry a deadline on the server's clock. If the manager's idea of that clock is behind, they are
// refused as late, but only once.
func TestLocalHandoverSyncsItsClockFromARejection(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder, waiting := b.Queue(t, 6)
		b.Delay.Store(int64(time.Millisecond))
		defer b.Delay.Store(0)
		require.NoError(t, holder.Unlock())
		require.NoError(t, waiting[0].Wait().Err) // Redis is about to be asked who follows
		start := time.Now()
		b.Server.SetTime(start.Add(time.Second))
		for _, l := range waiting {
			harness.Serve(t, l)
		}
		require.Less(t, time.Since(start), 100*time.Millisecond)
	})
}

// After a failover the clock may be behind. Who has joined by it while others were about to get the lock in memory stands
// behind them, if they are put back.
func TestLocalHandoverRequeuesInOrderAfterTheClockGoesBack(t *testing.T) {
	for name, c := range map[string]struct {
		line map[string]time.Duration // places of those who stand there, from now
		want []string
	}{
		"joined since":                  {map[string]time.Duration{"late": -time.Second, "later": -time.Second / 2}, []string{"first", "second", "late", "later"}},
		"one has its old place as well": {map[string]time.Duration{"earlier": time.Second / 20}, []string{"earlier", "first", "second"}},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				holder := harness.Acquire(t, b.Manager, "key", time.Minute)
				queue := protocol.KeysOf("key").Queue
				now := time.Now()
				for member, place := range c.line {
					_, err := b.Server.ZAdd(queue, float64(now.Add(place).UnixMicro()), member)
					require.NoError(t, err)
				}
				ask := protocol.LocalHandover{
					Keys: protocol.NewKeyArgs("key", "key", protocol.FenceKey, nil).All(), Value: inside.ValueOf(holder), TTL: 60000,
					Back:  []any{now.Add(time.Second / 10).UnixMicro(), "first", now.Add(time.Second).UnixMicro(), "second"},
					Until: time.Duration(now.Add(time.Second).UnixNano()),
				}
				require.NoError(t, b.Client.Do(ctx, append(protocol.Eval("local_handover.lua", false), ask.Args()...)...).Err())
				line, err := b.Server.ZMembers(queue)
				require.NoError(t, err)
				require.Equal(t, c.want, line)
				b.Server.Del(queue)
				require.NoError(t, holder.Unlock())
			})
		})
	}
}

// A server that takes over may lack the last tokens that were drawn.
func TestLocalHandoverTokensRiseAcrossAFailover(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder, waiting := b.Queue(t, 4) // soon: tokens that are 10 ms behind the clock are set to it
		b.Delay.Store(int64(100 * time.Microsecond))
		defer b.Delay.Store(0)
		require.NoError(t, holder.Unlock())
		require.NoError(t, waiting[0].Wait().Err) // Redis is about to be asked who follows
		text, err := b.Server.Get(protocol.FenceKey)
		require.NoError(t, err)
		fence, err := strconv.ParseInt(text, 10, 64)
		require.NoError(t, err)
		require.NoError(t, b.Server.Set(protocol.FenceKey, strconv.FormatInt(fence-5, 10)))
		time.Sleep(time.Millisecond)
		for i, l := range waiting {
			require.NoError(t, l.Wait().Err)
			if i > 0 && inside.ValueOf(l) == waiting[i-1].Value() {
				require.Greater(t, l.Wait().Token, waiting[i-1].Wait().Token)
			}
			require.NoError(t, l.Unlock())
		}
	})
}

// Waiters that are put back after the clock has gone back get new places. With their old ones, they would stand behind
// later callers the next time that they enter the queue.
func TestWaitersLearnThePlacesThatALocalHandoverGivesThem(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting, queue := b.LocalHandover(t), protocol.KeysOf("key").Queue
		b.Server.SetTime(time.Now().Add(-time.Second))
		late := b.Another(t).Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(time.Second) // the holder is slow, so the others are put back
		before, err := b.Server.SortedSet(queue)
		require.NoError(t, err)
		require.Len(t, before, len(waiting))

		b.Server.Del(queue)
		require.NoError(t, waiting[0].Extend(ctx, time.Hour))
		time.Sleep(2 * time.Minute) // all notice the loss, and rejoin
		after, err := b.Server.SortedSet(queue)
		require.NoError(t, err)
		require.Equal(t, before, after)
		for _, l := range append(waiting, late) {
			harness.Serve(t, l)
		}
	})
}
