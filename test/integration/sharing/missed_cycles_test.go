package sharing

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// One goroutine holds a key and waits for a load. The load, which another goroutine has begun, needs that key.
func TestCycleThroughOnceInASharedContextIsFound(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		within, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		once := func(ctx context.Context) error {
			_, err := redislock.Once(ctx, m, "entry", time.Hour,
				func(context.Context) (int, bool, error) { return 0, false, nil },
				func(ctx context.Context) (int, error) {
					time.Sleep(time.Second)
					return 1, m.Do(ctx, "a", time.Hour, func(context.Context) error { return nil }, redislock.WithReentry())
				})
			return err
		}
		err := m.Do(within, "job", time.Hour, sideBySide(once, func(ctx context.Context) error { return m.Do(ctx, "a", time.Hour, once) }))
		require.NoError(t, within.Err(), "%v", err)
	})
}

func TestCancelledContextOfALockHidesNoCycle(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		both := func(first, second string) job {
			return func(ctx context.Context) error {
				return m.Do(ctx, "job:"+first, time.Hour, func(ctx context.Context) error {
					l, err := m.Acquire(ctx, first, time.Hour)
					if err != nil {
						return err
					}
					defer l.Unlock()
					_, cancel := l.Context(ctx)
					cancel()
					time.Sleep(time.Second)
					l, err = m.Acquire(ctx, second, time.Hour, redislock.WithWaitTimeout(time.Minute))
					_ = l.Unlock()
					return err
				})
			}
		}
		require.ErrorIs(t, sideBySide(both("a", "b"), both("b", "a"))(ctx), redislock.ErrDeadlock)
	})
}

func TestSessionOfAnotherManagerHidesNoCycle(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, other := b.Manager, b.Another(t).Manager
		both := func(first, second string) job {
			return func(ctx context.Context) error {
				return m.Do(ctx, first, time.Hour, func(ctx context.Context) error {
					time.Sleep(time.Second)
					return m.Do(other.Session(ctx), second, time.Hour, func(context.Context) error { return nil }, redislock.WithWaitTimeout(time.Minute))
				})
			}
		}
		require.ErrorIs(t, sideBySide(both("a", "b"), both("b", "a"))(ctx), redislock.ErrDeadlock)
	})
}
