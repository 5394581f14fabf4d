package events

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// G7: a holder that waits for Redis in a call has its margin too. Without one, the call waits until the lease ends.
func TestCallsOfAHolderReturnWhenItsLossMarginBegins(t *testing.T) {
	harness.SkipIfShort(t)
	const ttl = 6 * time.Second
	type (
		manager = *redislock.LockManager
		lock    = *redislock.Lock
		options = []redislock.LockOption
	)
	writer := func(m manager, opts options) lock { return m.Lock(ctx, "key", ttl, opts...) }
	reader := func(m manager, opts options) lock { return m.RLock(ctx, "key", ttl, opts...) }
	several := func(m manager, opts options) lock { return m.LockAll(ctx, []string{"key", "other"}, ttl, opts...) }
	extend := func(l lock) error { return l.Extend(ctx, ttl) }
	for name, tt := range map[string]struct {
		acquire  func(manager, options) lock
		reenters bool
		call     func(lock) error
	}{
		"Extend":                 {acquire: writer, call: extend},
		"Extend of a re-entry":   {acquire: writer, reenters: true, call: extend},
		"Extend of several keys": {acquire: several, call: extend},
		"Downgrade":              {acquire: writer, call: func(l lock) error { return l.Downgrade(ctx) }},
		"TryUpgrade":             {acquire: reader, call: func(l lock) error { return l.TryUpgrade(ctx) }},
	} {
		for margin, opts := range map[time.Duration]options{0: nil, ttl / 3: {redislock.WithLossMargin(ttl / 3)}} {
			t.Run(name+"/"+margin.String(), func(t *testing.T) {
				harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
					l := tt.acquire(b.Manager, opts)
					require.NoError(t, l.Wait().Err)
					if tt.reenters {
						inner, cancel := l.Context(ctx)
						defer cancel()
						l = b.Manager.Lock(inner, "key", ttl, redislock.WithReentry())
						require.NoError(t, l.Wait().Err)
					}
					time.Sleep(ttl / 2)
					b.Frozen.Store(true)
					err := tt.call(l)
					left := time.Until(l.ValidUntil())
					b.Frozen.Store(false)
					time.Sleep(time.Minute) // for the cleanup

					require.ErrorIs(t, err, redislock.ErrLost)
					require.Equal(t, margin, left)
				})
			})
		}
	}
}

func TestExtensionIsLateInTheLastThirdBeforeTheLossMargin(t *testing.T) {
	const ttl = 18 * time.Second
	withMargin := []redislock.LockOption{redislock.WithLossMargin(6 * time.Second)}
	for name, tt := range map[string]struct {
		opts  []redislock.LockOption
		after time.Duration
		late  uint64
	}{
		"in time":                   {withMargin, 7500 * time.Millisecond, 0},
		"late":                      {withMargin, 8 * time.Second, 1},
		"in time, without a margin": {nil, 11500 * time.Millisecond, 0},
		"late, without a margin":    {nil, 12 * time.Second, 1},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				l := harness.Acquire(t, b.Manager, "key", ttl, tt.opts...)
				time.Sleep(tt.after)
				require.NoError(t, l.Extend(ctx, ttl))
				require.NoError(t, l.Unlock())
				require.Equal(t, tt.late, b.Manager.Stats().ExtendedLate)
			})
		})
	}
}

// The outer lock is not renewed, and its margin is about to begin.
func TestReentryIsRenewedBeforeTheOuterLossMargin(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		outer := harness.Acquire(t, b.Manager, "key", 30*time.Second, redislock.WithLossMargin(10*time.Second))
		held, cancel := outer.Context(ctx)
		defer cancel()
		time.Sleep(17 * time.Second)
		inner := b.Manager.Lock(held, "key", 12*time.Second, redislock.WithReentry(), redislock.WithAutoRenew(time.Hour))
		time.Sleep(time.Minute)
		require.NoError(t, inner.Unlock())
		require.NoError(t, outer.Unlock())
	})
}
