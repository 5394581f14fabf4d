package api

import (
	"context"
	"errors"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

func requireUnavailable(t *testing.T, want bool, err error) {
	t.Helper()
	require.Error(t, err)
	require.Equal(t, want, errors.Is(err, redislock.ErrUnavailable), err)
}

func takeDown(b *harness.Bubble) {
	b.Refused.Store(true)
	b.Cut()
}

func TestErrUnavailableTellsAnOutageFromAMistake(t *testing.T) {
	harness.SkipIfShort(t)
	says := func(reply string) func(*harness.Bubble) {
		return func(b *harness.Bubble) { b.Server.SetError(reply) }
	}
	troubles := map[string]struct {
		begin func(*harness.Bubble)
		want  bool
	}{
		"down":             {takeDown, true},
		"silent":           {func(b *harness.Bubble) { b.Frozen.Store(true) }, true},
		"loading":          {says("LOADING Redis is loading the dataset in memory"), true},
		"without replicas": {says("NOREPLICAS Not enough good replicas to write."), true},
		"a proxy's error":  {says("upstream failure"), true},
		"a wrong password": {says("WRONGPASS invalid username-password pair"), false},
		"a missing right":  {says("NOPERM this user has no permissions"), false},
	}
	calls := map[string]func(m *redislock.LockManager, one, several *redislock.Lock) error{
		"TryLock": func(m *redislock.LockManager, _, _ *redislock.Lock) error {
			_, err := m.TryLock(ctx, "key", time.Minute)
			return err
		},
		"TryLockAll": func(m *redislock.LockManager, _, _ *redislock.Lock) error {
			_, err := m.TryLockAll(ctx, []string{"j", "k"}, time.Minute)
			return err
		},
		"GuardPause": func(m *redislock.LockManager, _, _ *redislock.Lock) error {
			_, err := m.GuardPause(ctx)
			return err
		},
		"Unlock":            func(_ *redislock.LockManager, l, _ *redislock.Lock) error { return l.Unlock() },
		"Extend":            func(_ *redislock.LockManager, l, _ *redislock.Lock) error { return l.Extend(ctx, time.Hour) },
		"Extend of several": func(_ *redislock.LockManager, _, l *redislock.Lock) error { return l.Extend(ctx, time.Hour) },
	}
	for name, trouble := range troubles {
		for callName, call := range calls {
			t.Run(name+"/"+callName, func(t *testing.T) {
				harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
					one := harness.Acquire(t, b.Manager, "one", time.Minute)
					several, err := b.Manager.TryLockAll(ctx, []string{"a", "b"}, time.Minute)
					require.NoError(t, err)
					trouble.begin(b)
					defer b.Manager.Close() // which may fail, too
					requireUnavailable(t, trouble.want, call(b.Manager, one, several))
				})
			})
		}
	}
}

// A caller that tries again after ErrUnavailable would repeat its work.
func TestErrUnavailableDoesNotMatchOnceAFunctionHasRun(t *testing.T) {
	for _, result := range []error{nil, errors.New("no such order")} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			defer b.Manager.Close() // which fails, too
			require.Equal(t, result, b.Manager.Do(ctx, "key", time.Minute, func(context.Context) error {
				takeDown(b)
				return result
			}))
		})
	}
}

func TestErrUnavailableDoesNotMatchALoss(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Second, redislock.WithAutoRenew(redislock.UntilUnlock))
		takeDown(b)
		<-l.Done()
		requireUnavailable(t, false, l.Err())
	})
}

// An errgroup ends its context with the error of another goroutine.
func TestErrUnavailableIgnoresWhyAContextHasEnded(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		harness.Acquire(t, b.Manager, "key", time.Hour)
		cutOff := b.Another(t)
		takeDown(cutOff)
		_, ofAnotherCall := cutOff.Manager.TryLock(ctx, "key", time.Minute)
		requireUnavailable(t, true, ofAnotherCall)

		ofADatabase := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		for _, cause := range []error{nil, ofAnotherCall, ofADatabase} {
			brief, cancel := context.WithTimeoutCause(ctx, time.Second, cause)
			_, err := b.Manager.Acquire(brief, "key", time.Minute)
			cancel()
			requireUnavailable(t, false, err)
		}
	})
}

func TestWrongPasswordIsNoTakenKey(t *testing.T) {
	for kind, call := range waitsForKey {
		t.Run(kind, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				defer b.Manager.Close() // which may fail, too
				b.Server.SetError("WRONGPASS invalid username-password pair")
				err := call(ctx, b.Manager, redislock.WithWaitTimeout(time.Millisecond))
				require.ErrorContains(t, err, "WRONGPASS")
				require.NotErrorIs(t, err, redislock.ErrNotAcquired)
				requireUnavailable(t, false, err)
			})
		})
	}
}

// The key is free, but each grant takes longer than the lease lasts.
func TestGrantThatComesTooLateIsNoTakenKey(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		b.Delay.Store(int64(50 * time.Millisecond))
		_, err := b.Manager.Acquire(ctx, "key", 10*time.Millisecond)
		require.ErrorContains(t, err, "the lease had run out when the grant arrived")
		requireUnavailable(t, true, err)
	})
}
