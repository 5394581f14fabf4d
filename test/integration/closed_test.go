package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// What those are promised who still hold a lock when their manager is closed. See also
// bounds_test.go for how long their calls take.

// An Unlock after Close is in the same trouble as any other: its connection breaks, or Redis
// is not ready for a moment. It is tried again, and the key is free when it returns.
func TestUnlockAfterCloseIsTriedAgain(t *testing.T) {
	for name, begin := range map[string]func(b *bubble, w *wire){
		"cut": func(_ *bubble, w *wire) { w.next.Store(&fate{lost: true}) },
		"refused": func(b *bubble, _ *wire) {
			b.server.SetError("LOADING Redis is loading the dataset in memory")
			time.AfterFunc(time.Second, func() { b.server.SetError("") })
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, b *bubble) {
				w := newWire(b)
				l := acquire(t, b.manager, "key", time.Hour)
				require.NoError(t, b.manager.Close())
				begin(b, w)
				require.NoError(t, l.Unlock())
				require.False(t, b.server.Exists("key"))
			})
		})
	}
}

// A lock was lost after Close, and Redis stands still. Unlock cleans up after it, and waits
// for that no longer than one TTL, as for any other lock.
func TestUnlockOfALostLockAfterCloseTakesOneTTL(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		const ttl = 500 * time.Millisecond
		l := acquire(t, b.manager, "key", ttl)
		require.NoError(t, b.manager.Close())
		time.Sleep(2 * ttl)
		b.frozen.Store(true)
		takes(t, ttl, func() { require.ErrorIs(t, l.Unlock(), redislock.ErrLost) })
	})
}

// Shutdown waits for a holder when another goroutine calls Close, which ends that. Shutdown
// says then that a lock is still held, and does not report success.
func TestShutdownThatCloseEndsTellsOfTheHolders(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		l := acquire(t, b.manager, "key", time.Hour)
		result := make(chan error, 1)
		go func() { result <- b.manager.Shutdown(ctx) }()
		synctest.Wait()
		require.NoError(t, b.manager.Close())
		err := <-result
		require.ErrorIs(t, err, redislock.ErrClosed)
		require.ErrorContains(t, err, "locks that are still held: 1")
		require.NoError(t, l.Unlock())
	})
}
