package queue

import (
	"context"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// A waiter that polls less often than it is willing to wait gets a key that was released meanwhile.
func TestPollingWaiterTriesBeforeItGivesUp(t *testing.T) {
	const wait = 4 * time.Second
	rarely := []redislock.Option{redislock.WithPolling(time.Hour), redislock.WithKeyspaceEvents(redislock.KeyspaceOff)}
	for name, acquire := range map[string]func(*redislock.LockManager) *redislock.Lock{
		"wait timeout": func(m *redislock.LockManager) *redislock.Lock {
			return m.Lock(ctx, "key", time.Minute, redislock.WithWaitTimeout(wait))
		},
		"deadline": func(m *redislock.LockManager) *redislock.Lock {
			ctx, cancel := context.WithTimeout(ctx, wait)
			time.AfterFunc(2*wait, cancel)
			return m.Lock(ctx, "key", time.Minute)
		},
		"several keys": func(m *redislock.LockManager) *redislock.Lock {
			return m.LockAll(ctx, []string{"free", "key"}, time.Minute, redislock.WithWaitTimeout(wait))
		},
	} {
		try := func(t *testing.T, m *redislock.LockManager, servers ...*miniredis.Miniredis) {
			for _, server := range servers {
				require.NoError(t, server.Set("key", "foreign"))
				time.AfterFunc(time.Second, func() { server.Del("key") })
			}
			l := acquire(m)
			require.NoError(t, l.Wait().Err)
			require.NoError(t, l.Unlock())
		}
		t.Run(name, func(t *testing.T) {
			harness.InBubbleOf(t, &harness.Bubble{Own: rarely}, func(t *testing.T, b *harness.Bubble) { try(t, b.Manager, b.Server) })
			harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) { try(t, q.Process(rarely...).LockManager, q.Servers...) })
		})
	}
}
