package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// Of two joins that go out together, the first is refused and sent again. The holder has the same value, so the second
// join takes the first caller for the holder and goes ahead. That waiter is then the only one to be skipped while the
// manager is not heard.
func TestSkippedWaiterThatHadOvertakenComesBack(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		other := b.another(t)
		holder := other.manager.Lock(ctx, "key", time.Hour, redislock.WithValue("same"))
		require.NoError(t, holder.Wait().Err)
		watchJoins(b).toRefuse.Store(1)
		b.delay.Store(int64(time.Microsecond)) // so that both are held back until the subscription is there
		first := b.manager.Lock(ctx, "key", time.Hour, redislock.WithValue("same"))
		second := b.manager.Lock(ctx, "key", 2*time.Hour)
		time.Sleep(time.Millisecond)
		between := other.manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)

		b.deaf.Store(true)
		_ = b.ear.Load().Conn.Close()
		synctest.Wait()
		require.NoError(t, holder.Unlock())
		require.NoError(t, between.Wait().Err)
		b.deaf.Store(false)
		time.Sleep(5 * time.Second)

		require.NoError(t, between.Unlock())
		time.Sleep(time.Second)
		require.NotZero(t, second.Token(), "it has not come back to its place")
		require.NoError(t, second.Unlock())
		takes(t, time.Second, func() { require.NoError(t, first.Wait().Err) })
		require.NoError(t, first.Unlock())
	})
}
