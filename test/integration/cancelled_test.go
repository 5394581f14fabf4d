package integration

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/inside"
)

// What is left of a call that nobody waits for any more. See also copies_test.go.

// A caller has left by the time its request reaches Redis, and the answer is lost: the key that it took is given back.
func TestCancelledCallWhoseRequestComesLate(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		w := newWire(b)
		require.NoError(t, acquire(t, b.manager, "warm", time.Minute).Unlock())
		w.next.Store(&fate{before: late, lost: true})
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, b.manager.Lock(short, "key", time.Hour).Wait().Err, context.DeadlineExceeded)
		time.Sleep(late - 200*time.Millisecond)
		require.False(t, b.server.Exists("key"))
		time.Sleep(10 * time.Second)
		require.False(t, b.server.Exists("key"), "taken for an hour, for nobody")
		require.True(t, inside.Of(b.manager).Idle())
	})
}

// A connection goes silent, the request is sent over another, the caller goes, and that
// connection is cut: the next caller does not wait for what the first one owes.
func TestCancelledCallWhoseCopyIsCut(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		w := newWire(b)
		require.NoError(t, acquire(t, b.manager, "warm", time.Minute).Unlock())
		b.silence()
		cancellable, cancel := context.WithCancel(ctx)
		start := time.Now()
		first := b.manager.Lock(cancellable, "key", time.Minute)
		synctest.Wait()
		w.next.Store(&fate{before: 100 * time.Millisecond, lost: true})
		time.Sleep(300 * time.Millisecond)
		require.Nil(t, w.next.Load(), "it was not sent over another connection")
		cancel()
		require.ErrorIs(t, first.Wait().Err, context.Canceled)
		next := acquire(t, b.manager, "key", time.Minute)
		require.Less(t, time.Since(start), time.Second)
		require.NoError(t, next.Unlock())
	})
}

// Unlock is called in the last moment of the lease, over a connection that went silent: it
// does not wait for the client's time-out.
func TestUnlockAtTheEndOfTheLease(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		l := acquire(t, b.manager, "key", 10*time.Second)
		time.Sleep(time.Until(l.ValidUntil()) - 200*time.Millisecond)
		b.silence()
		start := time.Now()
		require.NoError(t, l.Unlock())
		require.Less(t, time.Since(start), time.Second)
	})
}
