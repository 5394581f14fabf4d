package integration

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// Of two joins that go out together, the first is refused and sent again. So the second waiter stands ahead of it in
// Redis, and is the only one to be skipped while the manager is not heard.
func TestSkippedWaiterThatHadOvertakenComesBack(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		other := b.another(t)
		holder := acquire(t, other.manager, "key", time.Hour)
		var refused atomic.Bool
		b.client.AddHook(pipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			for i := 0; i+1 < len(cmds); i++ {
				if isScript(cmds[i], "acquire.lua") && isScript(cmds[i+1], "acquire.lua") && !refused.Swap(true) {
					cmds[i].SetErr(answer("TRYAGAIN Multiple keys request during rehashing of slot"))
					return next(ctx, append(cmds[:i:i], cmds[i+1:]...))
				}
			}
			return next(ctx, cmds)
		}))
		b.delay.Store(int64(time.Microsecond)) // so that both are held back until the subscription is there
		first, second := b.manager.Lock(ctx, "key", time.Hour), b.manager.Lock(ctx, "key", 2*time.Hour)
		time.Sleep(time.Millisecond)
		require.True(t, refused.Load())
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
