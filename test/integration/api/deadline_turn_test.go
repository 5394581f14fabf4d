package api

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

func requireDeadlineBehindAHolder(t *testing.T, err error) {
	t.Helper()
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.NotErrorIs(t, err, redislock.ErrUnavailable)
	require.ErrorAs(t, err, new(*redislock.HeldError))
}

// The rush holds back the watch of the context, so that the grant is the first to find the deadline passed. Fake time stands
// still during it.
func TestTurnThatComesWithTheDeadlineIsNotAcquired(t *testing.T) {
	for _, reads := range []bool{false, true} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			holder := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
			const patience = 1234567 * time.Microsecond // no timer of the manager is due then
			soon, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			lock := b.Manager.Lock
			if reads {
				lock = b.Manager.RLock
			}
			waiter := lock(soon, "key", time.Hour)
			settled := waiter.Settled()
			time.Sleep(patience - time.Microsecond)
			endRush := inside.Of(b.Manager).Rush()
			<-soon.Done()
			err := holder.Unlock()
			<-settled
			endRush()
			require.NoError(t, err)
			requireDeadlineBehindAHolder(t, waiter.Wait().Err)
		})
	}
}

func TestDeadlineJustAfterTheTurnForOneOfSeveralKeysIsNotAcquired(t *testing.T) {
	for _, taken := range []string{"a", "b"} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			holder := harness.Acquire(t, b.Another(t).Manager, taken, time.Hour)
			soon, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			all := b.Manager.LockAll(soon, []string{"a", "b"}, time.Hour)
			time.Sleep(980 * time.Millisecond)
			b.Delay.Store(int64(40 * time.Millisecond))
			require.NoError(t, holder.Unlock())
			err := all.Wait().Err
			requireDeadlineBehindAHolder(t, err)
			time.Sleep(time.Second) // for the releases, which may need a new connection
			require.Empty(t, b.Taken("a", "b"))
		})
	}
}
