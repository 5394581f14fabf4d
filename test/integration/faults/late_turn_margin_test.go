package faults

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// A lock that is learned of within its loss margin is lost before its caller is told, and is not extended (G7). The timer
// would report the loss at the same instant, so each test repeats what would be a race with it.

const (
	marginTTL   = 4500 * time.Millisecond
	marginStall = 3200 * time.Millisecond // leaves 1.3 s
	marginRaces = 8
)

var withMargin = redislock.WithLossMargin(1500 * time.Millisecond)

func TestTurnWithinTheLossMarginIsLostFirst(t *testing.T) {
	type lock = func(*redislock.LockManager) *redislock.Lock
	writer := func(opts ...redislock.LockOption) lock {
		return func(m *redislock.LockManager) *redislock.Lock { return m.Lock(ctx, "key", marginTTL, opts...) }
	}
	for name, lock := range map[string]lock{
		"exclusive":    writer(withMargin),
		"chosen value": writer(withMargin, harness.WorkerValue),
		"renewed":      writer(withMargin, redislock.WithAutoRenew(time.Minute)),
		"reader":       func(m *redislock.LockManager) *redislock.Lock { return m.RLock(ctx, "key", marginTTL, withMargin) },
	} {
		t.Run(name, func(t *testing.T) {
			withLateTurn(t, func(t *testing.T, p *lateTurn) {
				for range marginRaces {
					holder := harness.Acquire(t, p.other, "key", time.Hour)
					l := lock(p.Manager)
					work, cancel := l.Context(ctx)
					defer cancel()
					whenTold := make(chan error)
					go func() {
						l.Wait()
						whenTold <- context.Cause(work)
					}()
					p.handOver(t, holder, marginStall)
					require.ErrorIs(t, harness.Receive(t, whenTold), redislock.ErrLost)
					require.NoError(t, l.Wait().Err)

					time.Sleep(time.Until(l.ValidUntil()) - time.Nanosecond)
					require.True(t, p.Server.Exists("key"), "the key is taken until the lease ends")
					require.Zero(t, p.extensions.Load())
					require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
					time.Sleep(marginTTL)
				}
			})
		})
	}
}

func TestFreeKeyWithinTheLossMarginIsLostFirst(t *testing.T) {
	withLateTurn(t, func(t *testing.T, p *lateTurn) {
		for range marginRaces {
			p.stall(marginStall)
			var began error
			_, err := p.Manager.TryDo(ctx, "key", marginTTL, func(ctx context.Context) error {
				began = context.Cause(ctx)
				return nil
			}, withMargin)
			require.ErrorIs(t, began, redislock.ErrLost)
			require.ErrorIs(t, err, redislock.ErrLost)
			time.Sleep(marginTTL)
		}
	})
}

// The timer may also lose one of the keys before the call has them all, which fails the call.
func TestSeveralKeysWithinTheLossMarginAreLostFirst(t *testing.T) {
	withLateTurn(t, func(t *testing.T, p *lateTurn) {
		for range marginRaces {
			p.stall(marginStall)
			l, err := p.Manager.TryLockAll(ctx, []string{"key", "other"}, marginTTL, withMargin)
			if err == nil {
				err = l.Err()
				require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
			}
			require.ErrorIs(t, err, redislock.ErrLost)
			time.Sleep(marginTTL)
		}
	})
}

func TestTurnJustBeforeTheLossMarginIsMadeUpFor(t *testing.T) {
	withLateTurn(t, func(t *testing.T, p *lateTurn) {
		l := p.lock(t, marginTTL, marginStall-400*time.Millisecond, withMargin)
		time.Sleep(2500 * time.Millisecond)
		require.NoError(t, l.Unlock())
	})
}
