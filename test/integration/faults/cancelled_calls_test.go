package faults

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

// What is left of a call that nobody waits for any more. See also hedged_requests_test.go.

// A caller has left by the time its request reaches Redis, and the answer is lost: the key that it took is given back.
func TestCancelledCallWhoseRequestComesLate(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		w.Next.Store(&harness.Fate{Before: harness.Lateness, Lost: true})
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, b.Manager.Lock(short, "key", time.Hour).Wait().Err, context.DeadlineExceeded)
		time.Sleep(harness.Lateness - 200*time.Millisecond)
		require.False(t, b.Server.Exists("key"))
		time.Sleep(10 * time.Second)
		require.False(t, b.Server.Exists("key"), "taken for an hour, for nobody")
		require.True(t, inside.Of(b.Manager).Idle())
	})
}

// A connection goes silent, the request is sent over another, the caller goes, and that
// connection is cut: the next caller does not wait for what the first one owes.
func TestCancelledCallWithAFailedHedgeDoesNotBlockTheNext(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		b.Silence()
		cancellable, cancel := context.WithCancel(ctx)
		start := time.Now()
		first := b.Manager.Lock(cancellable, "key", time.Minute)
		synctest.Wait()
		w.Next.Store(&harness.Fate{Before: 100 * time.Millisecond, Lost: true})
		time.Sleep(300 * time.Millisecond)
		require.Nil(t, w.Next.Load(), "it was not sent over another connection")
		cancel()
		require.ErrorIs(t, first.Wait().Err, context.Canceled)
		next := harness.Acquire(t, b.Manager, "key", time.Minute)
		require.Less(t, time.Since(start), time.Second)
		require.NoError(t, next.Unlock())
	})
}

// Unlock is called in the last moment of the lease, over a connection that went silent: it
// does not wait for the client's time-out.
func TestUnlockAtTheEndOfTheLease(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", 10*time.Second)
		time.Sleep(time.Until(l.ValidUntil()) - 200*time.Millisecond)
		b.Silence()
		start := time.Now()
		require.NoError(t, l.Unlock())
		require.Less(t, time.Since(start), time.Second)
	})
}
