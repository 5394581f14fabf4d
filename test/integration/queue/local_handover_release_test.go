package queue

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// These tests are about the last holder of a local handover, which unlocks while the handover's request is in flight.

// lastHolder lets all callers of a local handover have their turn, and returns the last one's lock. Redis has been asked to
// confirm the key, and that request meets the fate.
func lastHolder(t *testing.T, b *harness.Bubble, fate harness.Fate) *redislock.Lock {
	wire := harness.NewWire(b)
	waiting := b.LocalHandover(t)
	last := waiting[len(waiting)-1]
	for _, l := range waiting[:len(waiting)-1] {
		harness.Serve(t, l)
	}
	require.NoError(t, last.Wait().Err)
	synctest.Wait()
	wire.Next.Store(&fate)
	time.Sleep(6 * time.Millisecond)
	require.Nil(t, wire.Next.Load(), "no request is in flight")
	return last
}

func TestLastUnlockOfALocalHandoverWaitsForTheRelease(t *testing.T) {
	for name, fate := range map[string]harness.Fate{
		"slow request":      {Before: 10 * time.Millisecond},
		"slow reply":        {After: 10 * time.Millisecond},
		"lost reply":        {After: 10 * time.Millisecond, Lost: true},
		"silent connection": {Before: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				last := lastHolder(t, b, fate)
				harness.RequireTakesAtMost(t, 2*time.Second, func() { require.NoError(t, last.Unlock()) })
				require.False(t, b.Server.Exists("key"), "a process that exits now leaves the key taken")
				time.Sleep(fate.Before)
				require.Empty(t, b.Taken("key"))
			})
		})
	}
}

func TestLastUnlockOfALocalHandoverFailsLikeAnyOther(t *testing.T) {
	slow := harness.Fate{Before: 10 * time.Millisecond}
	t.Run("key gone", func(t *testing.T) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			last := lastHolder(t, b, slow)
			b.Server.Del("key")
			require.ErrorIs(t, last.Unlock(), redislock.ErrLost)
		})
	})
	t.Run("context ends", func(t *testing.T) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			last := lastHolder(t, b, slow)
			brief, cancel := context.WithTimeout(ctx, time.Millisecond)
			defer cancel()
			harness.RequireTakesAtMost(t, time.Millisecond, func() { require.ErrorIs(t, last.Release(brief), context.DeadlineExceeded) })
			time.Sleep(slow.Before)
			require.Empty(t, b.Taken("key"))
		})
	})
	t.Run("frozen Redis", func(t *testing.T) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			last := lastHolder(t, b, slow)
			b.Frozen.Store(true)
			harness.RequireTakesAtMost(t, 10*time.Second, func() { require.Error(t, last.Unlock()) })
			b.Frozen.Store(false)
			time.Sleep(10 * time.Second)
			require.Empty(t, b.Taken("key"))
		})
	})
}

// The request may bring the waiters into the local handover, so Unlock has no release to wait for.
func TestUnlockDoesNotWaitForTheRequestIfLocalCallersWait(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := lastHolder(t, b, harness.Fate{After: 10 * time.Millisecond})
		next := b.Manager.Lock(ctx, "key", time.Minute)
		harness.RequireTakesAtMost(t, 0, func() { require.NoError(t, holder.Unlock()) })
		harness.Serve(t, next)
		require.False(t, b.Server.Exists("key"))
	})
}

// A holder has unlocked while Redis is asked whether the key is still theirs. Redis extends the key, late, and the manager does
// not hear of that before its own lease is over. Nobody is left to unlock.
func TestLocalHandoverReleasesAKeyExtendedByALateRequest(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := lastHolder(t, b, harness.Fate{Before: time.Second})
		next := b.Manager.Lock(ctx, "key", time.Minute) // keeps the lease from ending with the Unlock
		synctest.Wait()
		b.Frozen.Store(true)
		require.NoError(t, holder.Unlock())
		time.Sleep(50 * time.Second)

		digest := protocol.DigestOf("local_handover.lua")
		b.Loses.Store(&digest)
		b.Frozen.Store(false)
		harness.Eventually(t, "the request is sent again", func() bool { return b.Loses.Load() == nil })
		b.Frozen.Store(true)
		time.Sleep(10 * time.Second)
		require.Greater(t, b.Server.TTL("key"), 40*time.Second)

		b.Frozen.Store(false)
		harness.RequireTakesAtMost(t, 20*time.Second, func() { require.NoError(t, next.Wait().Err) })
		require.NoError(t, next.Unlock())
	})
}
