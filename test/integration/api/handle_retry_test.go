package api

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// This is the worker of docs/holding.md. A handle works once, so its later attempts acquire the key.
func TestWorkerWithAHandleGetsTheLockInEachAttempt(t *testing.T) {
	for name, queued := range map[string]time.Duration{"in time": time.Second, "after the lease": 2 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				request := harness.Acquire(t, b.Another(t).Manager, "account", time.Minute)
				handle, token := request.Handle(), request.Token()
				require.NoError(t, request.Detach())
				time.Sleep(queued)
				for attempt := range 2 {
					lock, err := b.Manager.Resume(ctx, handle, time.Minute)
					require.Equal(t, attempt == 0 && queued < time.Minute, err == nil, err)
					if errors.Is(err, redislock.ErrNotHeld) {
						lock, err = b.Manager.Acquire(ctx, "account", time.Minute)
					}
					require.NoError(t, err)
					require.Greater(t, lock.Token(), token)
					token = lock.Token()
					require.NoError(t, lock.Unlock())
				}
			})
		})
	}
}
