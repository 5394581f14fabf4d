package events

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// G17: the subscription may go silent at any moment between two pings.
func TestLeaderWithSilentConnectionsHearsOfBreakInTime(t *testing.T) {
	for phase := time.Duration(0); phase < 2*time.Second; phase += 450 * time.Millisecond {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			requireCutOffLeaderHearsOfBreak(t, b, b.Another(t).Manager, 21*time.Second+phase)
		})
	}
}

func requireCutOffLeaderHearsOfBreak(t *testing.T, b *harness.Bubble, operator *redislock.LockManager, after time.Duration) {
	campaign, stop := context.WithCancel(ctx)
	terms, result := harness.Lead(campaign, b.Manager, time.Minute)
	term := <-terms
	time.Sleep(after)
	b.LoseNotices(t) // Silence swallows only what the client writes
	b.Silence()

	info, err := operator.Inspect(ctx, "key")
	require.NoError(t, err)
	require.NoError(t, operator.Break(ctx, "key", info.Holders[0].ID))
	time.Sleep(4 * time.Second)
	require.ErrorIs(t, context.Cause(term.Ctx), redislock.ErrBroken, after)
	require.True(t, b.Server.Exists("key"), "the grace period still runs")
	stop()
	term.Result <- nil
	<-result
}

// G11: the pings begin and end with the term.
func TestOnlyALeadersManagerPings(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		writesPerMinute := func() int64 {
			time.Sleep(time.Minute)
			before := b.Writes.Load()
			time.Sleep(time.Minute)
			return b.Writes.Load() - before
		}
		harness.Acquire(t, b.Manager, "other", time.Hour)
		holding := writesPerMinute()
		require.LessOrEqual(t, holding, int64(8))

		terms, result := harness.Lead(ctx, b.Manager, time.Hour)
		term := <-terms
		require.InDelta(t, holding+30, writesPerMinute(), 2)
		term.Result <- nil
		require.NoError(t, <-result)
		require.InDelta(t, holding, writesPerMinute(), 1)
	})
}

// G7: whatever the call, a holder that is cut off is told its margin before the next one begins.
func TestLossMarginGivesTimeToStop(t *testing.T) {
	harness.SkipIfShort(t)
	const ttl, margin = 15 * time.Second, 5 * time.Second
	type work = func(context.Context) error
	opts := []redislock.LockOption{redislock.WithAutoRenew(redislock.UntilUnlock), redislock.WithLossMargin(margin)}
	for name, call := range map[string]func(context.Context, *redislock.LockManager, work) error{
		"Lead": func(ctx context.Context, m *redislock.LockManager, fn work) error {
			return m.Lead(ctx, "key", ttl, fn, opts...)
		},
		"Do": func(ctx context.Context, m *redislock.LockManager, fn work) error {
			return m.Do(ctx, "key", ttl, fn, opts...)
		},
		"RDo": func(ctx context.Context, m *redislock.LockManager, fn work) error {
			return m.RDo(ctx, "key", ttl, fn, opts...)
		},
		"DoAll": func(ctx context.Context, m *redislock.LockManager, fn work) error {
			return m.DoAll(ctx, []string{"key", "other"}, ttl, fn, opts...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				calling, stop := context.WithCancel(ctx)
				told, result := make(chan time.Time, 1), make(chan error)
				go func() {
					result <- call(calling, b.Manager, func(ctx context.Context) error {
						<-ctx.Done()
						told <- time.Now()
						return nil
					})
				}()
				synctest.Wait()
				next := harness.ServedAt(t, b.Another(t).Manager.Lock(ctx, "key", ttl))
				time.Sleep(time.Minute)
				require.Empty(t, told, "confirmed renewals keep the lock")

				b.Frozen.Store(true)
				require.InDelta(t, margin, (<-next).Sub(<-told), float64(ttl/50))
				stop()
				require.Error(t, <-result)
				b.Frozen.Store(false)
				time.Sleep(time.Minute) // for the cleanup
			})
		})
	}
}

// The margin must not come before the first renewal of a lease that has begun long before its grant arrives.
func TestLateGrantIsRenewedBeforeItsLossMargin(t *testing.T) {
	harness.InBubbleWithDelays(t, new(harness.Bubble), func(t *testing.T, b *harness.Bubble, network *harness.Delayer) {
		const ttl = 1500 * time.Millisecond
		holder := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		waiter := b.Manager.Lock(ctx, "key", ttl, redislock.WithAutoRenew(time.Hour), redislock.WithLossMargin(ttl/3))
		time.Sleep(100 * time.Millisecond)
		deliver := network.HoldIncoming("redislock:grant:")
		require.NoError(t, holder.Unlock())
		time.Sleep(730 * time.Millisecond)
		deliver()
		require.NoError(t, waiter.Wait().Err)
		b.Delay.Store(int64(20 * time.Millisecond))
		time.Sleep(10 * ttl)
		require.NoError(t, waiter.Unlock())
	})
}

func TestLossMarginIsValidated(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for margin, want := range map[time.Duration]string{0: "want more than 0", 1001 * time.Millisecond: "more than a third of the ttl 3s"} {
			_, err := b.Manager.Acquire(ctx, "key", 3*time.Second, redislock.WithLossMargin(margin))
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
			require.ErrorContains(t, err, want)
		}
		_, err := b.Manager.Acquire(ctx, "key", time.Minute, redislock.WithLossMargin(time.Second), redislock.WithReentry())
		require.ErrorContains(t, err, "give that to the outer lock")
	})
}
