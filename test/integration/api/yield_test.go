package api

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// Calls for several keys with WithYield.

func TestYieldingCallHoldsNoKeyWhileItWaits(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		holder := harness.Acquire(t, other, "c", time.Hour)
		l := b.Manager.LockAll(ctx, []string{"a", "b", "c", "d"}, time.Minute, redislock.WithYield())
		require.Equal(t, "c", b.Taken("a", "b", "c", "d"))
		between := harness.Acquire(t, other, "a", time.Hour)
		require.NoError(t, between.Unlock())

		require.NoError(t, holder.Unlock())
		require.NoError(t, l.Wait().Err)
		require.Equal(t, "abcd", b.Taken("a", "b", "c", "d"))
		require.Len(t, l.Tokens(), 4)
		require.Greater(t, l.Tokens()["a"], between.Token())
		require.NoError(t, l.Unlock())
		require.Empty(t, b.Taken("a", "b", "c", "d"))
	})
}

// Another caller takes each key that the call is not waiting for. The call must not starve (G16).
func TestCallKeepsItsKeysAfterThreeYields(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		second := harness.Acquire(t, other, "b", time.Hour)
		l := b.Manager.LockAll(ctx, []string{"a", "b"}, time.Minute, redislock.WithYield())
		for range 3 {
			require.Equal(t, "b", b.Taken("a", "b"))
			first := harness.Acquire(t, other, "a", time.Hour)
			require.NoError(t, second.Unlock())
			require.Equal(t, "a", b.Taken("a", "b"), "it must not wait for a while it holds b")
			second = harness.Acquire(t, other, "b", time.Hour)
			require.NoError(t, first.Unlock())
		}
		require.Equal(t, "ab", b.Taken("a", "b"))
		require.NoError(t, second.Unlock())
		harness.Serve(t, l)
	})
}

// The other call holds a and waits for b, when the yielding one gets b and needs a.
func TestYieldingAndKeepingCallsDoNotDeadlock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other, keys := b.Another(t).Manager, []string{"a", "b"}
		holder := harness.Acquire(t, other, "b", time.Hour)
		yielding := b.Manager.LockAll(ctx, keys, time.Minute, redislock.WithYield())
		synctest.Wait()
		keeping := other.LockAll(ctx, keys, time.Minute)
		require.Equal(t, "ab", b.Taken(keys...))
		require.NoError(t, holder.Unlock())
		harness.Serve(t, keeping)
		harness.Serve(t, yielding)
	})
}

func TestYieldedKeyIsNotTakenAheadOfItsWaiters(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		second := harness.Acquire(t, other, "b", time.Hour)
		l := b.Manager.LockAll(ctx, []string{"a", "b"}, time.Minute, redislock.WithYield())
		synctest.Wait()
		first, next := harness.Acquire(t, other, "a", time.Hour), other.Lock(ctx, "a", time.Hour)
		synctest.Wait()
		require.NoError(t, second.Unlock())
		synctest.Wait()
		require.NoError(t, first.Unlock())
		require.NoError(t, harness.Soon(t, next).Err)
		harness.RequireWaiting(t, l)
		require.NoError(t, next.Unlock())
		harness.Serve(t, l)
	})
}

// A call fails at the 11th loss of a key. A yielded key that another caller has taken is not one of them.
func TestYieldedKeyIsNotLost(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		second := harness.Acquire(t, other, "b", time.Hour)
		l := b.Manager.LockAll(ctx, []string{"a", "b"}, time.Minute, redislock.WithYield())
		for round := range 3 + 10 {
			synctest.Wait()
			require.Equal(t, round >= 3, b.Server.Del("a"))
			first := harness.Acquire(t, other, "a", time.Hour)
			require.NoError(t, second.Unlock())
			time.Sleep(time.Second)
			second = harness.Acquire(t, other, "b", time.Hour)
			require.NoError(t, first.Unlock())
		}
		require.NoError(t, second.Unlock())
		harness.Serve(t, l)
	})
}

func TestYieldingCallThatGivesUpNamesTheKeyThatItWaitedFor(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		harness.Acquire(t, b.Another(t).Manager, "b", time.Hour)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		keys := []string{"a", "b", "c"}
		for _, l := range []*redislock.Lock{
			b.Manager.LockAll(short, keys, time.Minute, redislock.WithYield()),
			b.Manager.LockAll(ctx, []string{"0", "b"}, time.Minute, redislock.WithYield(), redislock.WithWaitTimeout(time.Second)),
		} {
			err := l.Wait().Err
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
			held, ok := errors.AsType[*redislock.HeldError](err)
			require.True(t, ok, err)
			require.Equal(t, "b", held.Info.Key)
		}
		require.Equal(t, "b", b.Taken("0", "a", "b", "c"))
	})
}

func TestOnlyCallsForUpTo64KeysYield(t *testing.T) {
	for size, yields := range map[int]bool{64: true, 65: false} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			keys := []string{"a", "b"}
			for len(keys) < size {
				keys = append(keys, fmt.Sprint("c", len(keys)))
			}
			holder := harness.Acquire(t, b.Another(t).Manager, "b", time.Hour)
			l := b.Manager.LockAll(ctx, keys, time.Minute, redislock.WithYield())
			require.Equal(t, yields, b.Taken("a") == "")
			require.NoError(t, holder.Unlock())
			require.NoError(t, l.Wait().Err)
			require.Len(t, l.Tokens(), size)
			require.NoError(t, l.Unlock())
		})
	}
}
