package api

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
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

// After its turn, the call has got a first chunk of free keys. The process then sleeps, while it draws the owner values for the
// next chunk. A context's bare error would pass for a timeout of the network.
func TestDeadlineBetweenTwoRequestsIsNoOutage(t *testing.T) {
	const firstChunk = 64
	keys := []string{"a"}
	for i := range firstChunk + 1 {
		keys = append(keys, fmt.Sprint("b", i))
	}
	draw := ownvalue.Draw
	defer func() { ownvalue.Draw = draw }()
	var drawsLeft atomic.Int64
	ownvalue.Draw = func(ctx context.Context) (ownvalue.Secret, error) {
		if drawsLeft.Add(-1) == 0 {
			<-ctx.Done()
		}
		return draw(ctx)
	}
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Another(t).Manager, "a", time.Hour)
		soon, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		all := b.Manager.LockAll(soon, keys, time.Hour)
		time.Sleep(500 * time.Millisecond)
		drawsLeft.Store(firstChunk + 1)
		require.NoError(t, holder.Unlock())
		requireDeadlineBehindAHolder(t, all.Wait().Err)
	})
}

// The turn for the last key has come, and Redis goes silent while the call confirms its keys.
func TestOutageAfterTheTurnForTheLastKeyIsAnOutage(t *testing.T) {
	harness.InBubbleWithDelays(t, new(harness.Bubble), func(t *testing.T, b *harness.Bubble, network *harness.Delayer) {
		holder := harness.Acquire(t, b.Another(t).Manager, "b", time.Hour)
		soon, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		all := b.Manager.LockAll(soon, []string{"a", "b"}, time.Hour)
		time.Sleep(500 * time.Millisecond)
		deliver := network.HoldIncoming(protocol.GrantChannel)
		require.NoError(t, holder.Unlock())
		b.Delay.Store(int64(4 * time.Second))
		deliver()
		require.ErrorIs(t, all.Wait().Err, redislock.ErrUnavailable)
		b.Delay.Store(0)
		time.Sleep(time.Minute)
	})
}
