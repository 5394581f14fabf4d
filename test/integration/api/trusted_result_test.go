package api

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestTrustedResultOutlivesTheLock(t *testing.T) {
	const key, ttl = "key", 10 * time.Second
	type function = func(context.Context) error
	trusted, errOwn := redislock.WithTrustedResult(), errors.New("the function's own")
	calls := map[string]func(m *redislock.LockManager, fn function) error{
		"Do":  func(m *redislock.LockManager, fn function) error { return m.Do(ctx, key, ttl, fn, trusted) },
		"RDo": func(m *redislock.LockManager, fn function) error { return m.RDo(ctx, key, ttl, fn, trusted) },
		"DoAll": func(m *redislock.LockManager, fn function) error {
			return m.DoAll(ctx, []string{"a", key}, ttl, fn, trusted)
		},
		"TryDo": func(m *redislock.LockManager, fn function) error {
			_, err := m.TryDo(ctx, key, ttl, fn, trusted)
			return err
		},
		"Semaphore.Do": func(m *redislock.LockManager, fn function) error {
			return m.Semaphore(key, 2).Do(ctx, 1, ttl, fn, trusted)
		},
	}
	losses := map[string]func(ctx context.Context, t *testing.T, b *harness.Bubble){
		"expired": func(ctx context.Context, t *testing.T, _ *harness.Bubble) {
			<-ctx.Done()
			require.ErrorIs(t, context.Cause(ctx), redislock.ErrLost)
		},
		"found by the release": func(_ context.Context, t *testing.T, b *harness.Bubble) {
			require.NoError(t, b.Server.Set(key, "another program's"))
		},
	}
	for name, call := range calls {
		for how, lose := range losses {
			t.Run(name+"/"+how, func(t *testing.T) {
				harness.InBubbleOf(t, new(harness.Bubble), func(t *testing.T, b *harness.Bubble) {
					for _, result := range []error{nil, errOwn} {
						before := b.Manager.Stats()
						require.Equal(t, result, call(b.Manager, func(ctx context.Context) error { lose(ctx, t, b); return result }))
						synctest.Wait()
						after := b.Manager.Stats()
						require.Greater(t, after.Expired+after.TakenAway, before.Expired+before.TakenAway)
						b.Server.Del(key)
						time.Sleep(2 * ttl)
					}
					err := call(b.Manager, func(ctx context.Context) error { <-ctx.Done(); return context.Cause(ctx) })
					require.ErrorIs(t, err, redislock.ErrLost)
				})
			})
		}
	}
}

// The option is the call's own, whoever shares its lease.
func TestTrustedResultOfAReentry(t *testing.T) {
	harness.InBubbleOf(t, new(harness.Bubble), func(t *testing.T, b *harness.Bubble) {
		outlast := func(ctx context.Context) error { <-ctx.Done(); return nil }
		err := b.Manager.Do(ctx, "key", time.Second, func(ctx context.Context) error {
			require.NoError(t, b.Manager.Do(ctx, "key", time.Second, outlast, redislock.WithReentry(), redislock.WithTrustedResult()))
			return nil
		})
		require.ErrorIs(t, err, redislock.ErrLost)
	})
}
