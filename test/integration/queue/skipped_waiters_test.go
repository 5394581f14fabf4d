package queue

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// Of two joins that go out together, the first is refused and sent again. The holder has the same value, so the second
// join takes the first caller for the holder and goes ahead. That waiter is then the only one to be skipped while the
// manager is not heard.
func TestSkippedWaiterRejoinsAfterReorderedJoins(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		holder := other.Manager.Lock(ctx, "key", time.Hour, redislock.WithValue("same"))
		require.NoError(t, holder.Wait().Err)
		harness.WatchJoins(b).ToRefuse.Store(1)
		b.Delay.Store(int64(time.Microsecond)) // so that both are held back until the subscription is there
		first := b.Manager.Lock(ctx, "key", time.Hour, redislock.WithValue("same"))
		second := b.Manager.Lock(ctx, "key", 2*time.Hour)
		time.Sleep(time.Millisecond)
		between := other.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		b.Manager.Lock(ctx, "key", 3*time.Hour) // the last is asked about anyway
		time.Sleep(time.Second)

		b.Deaf.Store(true)
		_ = b.Ear.Load().Conn.Close()
		synctest.Wait()
		require.NoError(t, holder.Unlock())
		require.NoError(t, between.Wait().Err)
		b.Deaf.Store(false)
		time.Sleep(5 * time.Second)

		require.NoError(t, between.Unlock())
		time.Sleep(time.Second)
		require.NotZero(t, second.Token(), "it has not come back to its place")
		require.NoError(t, second.Unlock())
		harness.RequireTakesAtMost(t, time.Second, func() { require.NoError(t, first.Wait().Err) })
		require.NoError(t, first.Unlock())
	})
}

// A new master has the first waiter of a manager, but lacks the later joins.
func TestWaitersLostInAFailoverRejoin(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		for i := range 3 {
			b.Manager.Lock(ctx, "key", time.Hour+time.Duration(i)*time.Second)
			time.Sleep(time.Second)
		}
		queue := protocol.QueueOf("key")
		line := b.Client.ZRangeWithScores(ctx, queue, 0, -1).Val()
		require.Len(t, line, 3)

		require.NoError(t, b.Client.ZRemRangeByRank(ctx, queue, 1, -1).Err())
		_ = b.Ear.Load().Conn.Close()
		time.Sleep(time.Second)
		require.Equal(t, line, b.Client.ZRangeWithScores(ctx, queue, 0, -1).Val())
	})
}
