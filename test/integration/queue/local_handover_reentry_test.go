package queue

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// A holder re-enters a lock that is handed over in memory. The next waiter gets the key only after both locks were
// released, in whichever order, whether or not the inner lock needed a longer lease.
func TestReentryInALocalHandover(t *testing.T) {
	harness.SkipIfShort(t)
	for turn := range 2 {
		for _, ttl := range []time.Duration{time.Second, time.Minute, time.Hour} {
			for _, way := range []time.Duration{0, 100 * time.Millisecond} {
				for first := range 2 {
					t.Run(fmt.Sprint(turn, ttl, way, first), func(t *testing.T) {
						harness.InBubble(t, func(t *testing.T, b *harness.Bubble) { reenterLocalHandover(t, b, turn, ttl, way, first) })
					})
				}
			}
		}
	}
}

func reenterLocalHandover(t *testing.T, b *harness.Bubble, turn int, ttl, way time.Duration, first int) {
	waiting := b.LocalHandover(t)
	for _, l := range waiting[:turn] {
		harness.Serve(t, l)
	}
	outer, rest := waiting[turn], waiting[turn+1:]
	require.NoError(t, outer.Wait().Err)
	within, cancel := outer.Context(ctx)
	defer cancel()
	b.Delay.Store(int64(way))
	defer b.Delay.Store(0)
	inner := b.Manager.Lock(within, "key", ttl, redislock.WithReentry())
	require.NoError(t, inner.Wait().Err)
	require.Equal(t, outer.Token(), inner.Token())

	both := []*redislock.Lock{outer, inner}
	require.NoError(t, both[first].Unlock())
	synctest.Sleep(time.Second / 2)
	require.NoError(t, both[1-first].Err())
	require.False(t, harness.IsClosed(rest[0].Settled()), "two callers hold the key")
	require.NoError(t, both[1-first].Unlock())
	for _, l := range rest {
		harness.Serve(t, l)
	}
	time.Sleep(time.Second)
	require.False(t, b.Server.Exists("key"))
}

// Work that outlives its lock keeps the values of the lock's context. Once the key was handed over in memory, such a
// call waits its turn like any other.
func TestContextOfAFormerHolderDoesNotReenter(t *testing.T) {
	for _, opts := range [][]redislock.LockOption{nil, {redislock.WithReentry()}} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			waiting := b.LocalHandover(t)
			within, cancel := waiting[0].Context(ctx)
			defer cancel()
			require.NoError(t, waiting[0].Unlock())
			require.NoError(t, waiting[1].Wait().Err)
			late := b.Manager.Lock(context.WithoutCancel(within), "key", time.Second, opts...)
			synctest.Wait()
			require.False(t, harness.IsClosed(late.Settled()), "it was let in, or refused: %v", late.Err())
			for _, l := range append(waiting[1:], late) {
				harness.Serve(t, l)
			}
		})
	}
}

// Only the inner lock asked for renewals, so they end with it.
func TestRenewalsEndWithTheLockThatReenteredALocalHandover(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		within, cancel := waiting[0].Context(ctx)
		defer cancel()
		harness.Serve(t, b.Manager.Lock(within, "key", time.Minute, redislock.WithReentry(), redislock.WithAutoRenew(time.Hour)))
		time.Sleep(time.Minute + time.Second)
		require.ErrorIs(t, waiting[0].Err(), redislock.ErrLost)
		for _, l := range waiting[1:] {
			harness.Serve(t, l)
		}
	})
}
