package sharing

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// reenterReader re-enters a lock on "key" as a reader.
func reenterReader(t *testing.T, b *harness.Bubble, inside context.Context, ttl time.Duration, opts ...redislock.LockOption) *redislock.Lock {
	t.Helper()
	l := b.Manager.RLock(inside, "key", ttl, append(opts, redislock.WithReentry())...)
	require.NoError(t, l.Wait().Err)
	return l
}

func TestEachSessionOfAReaderGroupHasItsOwnMaxHold(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		readers := b.ReadTogether(t)
		brief := reenterReader(t, b, harness.InsideOf(t, readers[0]), time.Minute, redislock.WithAutoRenew(2*time.Minute))
		long := reenterReader(t, b, harness.InsideOf(t, readers[1]), time.Minute, redislock.WithAutoRenew(redislock.UntilUnlock))
		time.Sleep(2*time.Minute - 5*time.Second)
		require.NoError(t, brief.Err())
		time.Sleep(5 * time.Minute)
		require.NoError(t, long.Err())
		require.NoError(t, readers[1].Err())
		require.ErrorIs(t, brief.Err(), redislock.ErrLost)
		require.ErrorIs(t, readers[0].Err(), redislock.ErrLost)
	})
}

func TestReentryExtendsOnlyItsOwnOuterLockInAReaderGroup(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		readers := b.ReadTogether(t)
		reenterReader(t, b, harness.InsideOf(t, readers[0]), 5*time.Minute)
		time.Sleep(4 * time.Minute)
		require.NoError(t, readers[0].Err())
		require.ErrorIs(t, readers[1].Err(), redislock.ErrLost)
	})
}

// The short re-entry leaves at every moment of its renewal cycle, also while a renewal is in flight.
func TestRenewalsPassToAReentryWithAMuchLongerTTL(t *testing.T) {
	harness.SkipIfShort(t)
	for extra := range time.Duration(15) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			inside := harness.InsideOf(t, harness.Acquire(t, b.Manager, "key", time.Second))
			forever := redislock.WithAutoRenew(redislock.UntilUnlock)
			short := reenterReader(t, b, inside, 400*time.Millisecond, forever)
			long := reenterReader(t, b, inside, 15*time.Second, forever)
			b.Delay.Store(int64(20 * time.Millisecond))
			time.Sleep(16*time.Second + extra*10*time.Millisecond)
			require.NoError(t, short.Unlock())
			time.Sleep(time.Second)
			require.NoError(t, long.Err())
		})
	}
}

func TestReentryRenewsALockThatHasReachedItsMaxHold(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		outer := harness.Acquire(t, b.Manager, "key", time.Minute, redislock.WithAutoRenew(2*time.Minute))
		time.Sleep(100 * time.Second)
		inner := b.EnterAgain(t, outer, redislock.WithAutoRenew(redislock.UntilUnlock))
		time.Sleep(5 * time.Minute)
		require.NoError(t, inner.Err())
	})
}

func TestReentryThatTimesOutBlamesRedisAndNoHolder(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		first := harness.Acquire(t, b.Manager, "key", time.Minute)
		outer := b.Manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		require.NoError(t, first.Unlock())
		inside := harness.InsideOf(t, outer)
		b.Frozen.Store(true)
		_, err := b.Manager.Acquire(inside, "key", time.Hour, redislock.WithReentry(), redislock.WithWaitTimeout(100*time.Millisecond))
		require.ErrorContains(t, err, "no answer from Redis")
		require.NotErrorAs(t, err, new(*redislock.HeldError))
	})
}
