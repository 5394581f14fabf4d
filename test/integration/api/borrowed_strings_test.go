package api

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// A request lends strings as fiber and fasthttp do: they point into buffers that the next request overwrites.
type request struct{ buffers [][]byte }

func (r *request) param(text string) string {
	buffer := []byte(text)
	r.buffers = append(r.buffers, buffer)
	return unsafe.String(unsafe.SliceData(buffer), len(buffer))
}

func (r *request) end() {
	for _, buffer := range r.buffers {
		copy(buffer, bytes.ToUpper(buffer))
	}
}

func TestWaiterOutlivesTheKeyOfAnEarlierCaller(t *testing.T) {
	for name, start := range map[string]func(*redislock.LockManager, context.Context, string) *redislock.Lock{
		"Lock": func(m *redislock.LockManager, ctx context.Context, key string) *redislock.Lock {
			return m.Lock(ctx, key, time.Second)
		},
		"LockAll": func(m *redislock.LockManager, ctx context.Context, key string) *redislock.Lock {
			return m.LockAll(ctx, []string{key}, time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				holder := harness.Acquire(t, b.Another(t).Manager, "key", time.Second, redislock.WithAutoRenew(time.Hour))
				var first request
				waiting, giveUp := context.WithCancel(ctx)
				start(b.Manager, waiting, first.param("key"))
				synctest.Wait()
				second := b.Manager.Lock(ctx, "key", time.Hour)
				synctest.Wait()
				giveUp()
				synctest.Wait()
				first.end()

				time.Sleep(5 * time.Second)
				harness.RequireWaiting(t, second)
				require.NoError(t, holder.Unlock())
				require.NoError(t, second.Wait().Err)
				require.NoError(t, second.Unlock())
			})
		})
	}
}

func TestLockOutlivesTheStringsOfItsOptions(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var r request
		renewed := redislock.WithAutoRenew(time.Hour)
		chosen := harness.Acquire(t, b.Manager, "chosen", time.Minute, renewed, redislock.WithValue(r.param("value")))
		note := map[string]string{r.param("job"): r.param("report")}
		noted := harness.Acquire(t, b.Manager, "noted", time.Minute, renewed, redislock.WithNote(note))
		synctest.Wait()
		r.end()

		time.Sleep(2 * time.Minute)
		info, err := b.Another(t).Manager.Inspect(ctx, "noted")
		require.NoError(t, err)
		require.Equal(t, map[string]string{"job": "report"}, info.Holders[0].Note)
		require.NoError(t, noted.Unlock())
		require.NoError(t, chosen.Unlock())
	})
}

func TestSemaphoreAndElectorOutliveTheirKeys(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var r request
		pool, elector := b.Manager.Semaphore(r.param("pool"), 2), b.Manager.Elector(r.param("leader"), time.Minute)
		r.end()

		permit, err := pool.Acquire(ctx, 1, time.Minute)
		require.NoError(t, err)
		require.Equal(t, "pool", permit.Key())
		require.NoError(t, permit.Unlock())

		running, stop := context.WithCancel(ctx)
		go func() { _ = elector.Run(running) }()
		synctest.Wait()
		require.True(t, b.Server.Exists("leader"))
		stop()
		synctest.Wait()
	})
}
