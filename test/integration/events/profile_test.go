package events

import (
	"bytes"
	"context"
	"runtime/pprof"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

func heldProfile(t *testing.T) string {
	var text bytes.Buffer
	require.NoError(t, pprof.Lookup("redislock.held").WriteTo(&text, 1))
	return text.String()
}

func acquiresForTheProfile(t *testing.T, m *redislock.LockManager) *redislock.Lock {
	l, err := m.Acquire(ctx, "acquired", time.Minute)
	require.NoError(t, err)
	return l
}

func TestProfileShowsWhereHeldLocksWereAcquired(t *testing.T) {
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithProfile()}}, func(t *testing.T, b *harness.Bubble) {
		l := acquiresForTheProfile(t, b.Manager)
		require.NoError(t, l.Wait().Err)
		require.Equal(t, 1, pprof.Lookup("redislock.held").Count())
		require.Contains(t, heldProfile(t), "acquiresForTheProfile")
		require.NotContains(t, heldProfile(t), "/internal/lock.", "it begins with what is not the caller's")
		require.NoError(t, b.Manager.Do(ctx, "done", time.Minute, func(context.Context) error {
			require.Equal(t, 2, pprof.Lookup("redislock.held").Count())
			return nil
		}))
		require.Equal(t, 1, pprof.Lookup("redislock.held").Count())
		time.Sleep(2 * time.Minute)
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		require.Zero(t, pprof.Lookup("redislock.held").Count())

		require.NoError(t, l.Wait().Err) // it was acquired, and is no longer held
		require.Zero(t, pprof.Lookup("redislock.held").Count())
	})
}
