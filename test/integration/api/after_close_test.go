package api

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// What those are promised who still hold a lock when their manager is closed. See also
// ../faults/frozen_server_test.go for how long their calls take.

// An Unlock after Close is in the same trouble as any other: its connection breaks, or Redis
// is not ready for a moment. It is tried again, and the key is free when it returns.
func TestUnlockAfterCloseIsRetried(t *testing.T) {
	for name, begin := range map[string]func(b *harness.Bubble, w *harness.Wire){
		"cut": func(_ *harness.Bubble, w *harness.Wire) { w.Next.Store(&harness.Fate{Lost: true}) },
		"refused": func(b *harness.Bubble, _ *harness.Wire) {
			b.Server.SetError("LOADING Redis is loading the dataset in memory")
			time.AfterFunc(time.Second, func() { b.Server.SetError("") })
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				w := harness.NewWire(b)
				l := harness.Acquire(t, b.Manager, "key", time.Hour)
				require.NoError(t, b.Manager.Close())
				begin(b, w)
				require.NoError(t, l.Unlock())
				require.False(t, b.Server.Exists("key"))
			})
		})
	}
}

// A lock was lost after Close, and Redis stands still. Unlock cleans up after it, and waits
// for that no longer than one TTL, as for any other lock.
func TestUnlockOfALostLockAfterCloseTakesOneTTL(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		const ttl = 500 * time.Millisecond
		l := harness.Acquire(t, b.Manager, "key", ttl)
		require.NoError(t, b.Manager.Close())
		time.Sleep(2 * ttl)
		b.Frozen.Store(true)
		harness.RequireTakesAtMost(t, ttl, func() { require.ErrorIs(t, l.Unlock(), redislock.ErrLost) })
	})
}

// Shutdown waits for a holder when another goroutine calls Close, which ends that. Shutdown
// says then that a lock is still held, and does not report success.
func TestShutdownInterruptedByCloseReportsHeldLocks(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		result := make(chan error, 1)
		go func() { result <- b.Manager.Shutdown(ctx) }()
		synctest.Wait()
		require.NoError(t, b.Manager.Close())
		err := <-result
		require.ErrorIs(t, err, redislock.ErrClosed)
		require.ErrorContains(t, err, "locks that are still held: 1")
		require.NoError(t, l.Unlock())
	})
}
