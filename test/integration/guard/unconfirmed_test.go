package guard

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/test/integration/harness"
)

// This file tests which errors blame lagging replicas. WAIT is imitated.

func isUnconfirmed(err error) bool {
	cause, found := errors.AsType[*redislock.ReplicationError](err)
	return found && cause.Confirmed < cause.Required && cause.Timeout > 0 && cause.Unconfirmed() && errors.As(err, new(interface{ Unconfirmed() bool }))
}

// managerInLag returns a manager with the checklist's options, whose replica confirms nothing for a while from now on.
func (s *site) managerInLag(lag time.Duration) *redislock.LockManager {
	const timeout = 500 * time.Millisecond
	s.Own = append([]redislock.Option{redislock.WithLogger(s.log.Logger())}, checklist...)
	b, end := s.Another(s.t), time.Now().Add(lag)
	b.AddHook(harness.ImitateWait(func() int64 {
		left := time.Until(end)
		if time.Sleep(min(left, timeout)); left > timeout {
			return 0
		}
		return 1
	}))
	return b.Manager
}

func nothing(context.Context) error { return nil }

func TestEveryKindOfCallSaysThatItIsUnconfirmed(t *testing.T) {
	type call func(*redislock.LockManager) error
	errOf := func(_ any, err error) error { return err }
	calls := map[string]call{
		"TryLock":    func(m *redislock.LockManager) error { return errOf(m.TryLock(ctx, "key", maxTTL)) },
		"TryDo":      func(m *redislock.LockManager) error { return errOf(m.TryDo(ctx, "key", maxTTL, nothing)) },
		"TryRLock":   func(m *redislock.LockManager) error { return errOf(m.TryRLock(ctx, "key", maxTTL)) },
		"TryAcquire": func(m *redislock.LockManager) error { return errOf(m.Semaphore("key", 2).TryAcquire(ctx, 1, maxTTL)) },
		"TryLockAll": func(m *redislock.LockManager) error { return errOf(m.TryLockAll(ctx, []string{"a", "b"}, maxTTL)) },
	}
	for kind, acquire := range waitingCalls {
		// Several keys are tried and then waited for. These waits end in the first step, in the second, and after both.
		for _, wait := range []time.Duration{300 * time.Millisecond, 800 * time.Millisecond, time.Minute} {
			calls[kind+"/"+wait.String()] = func(m *redislock.LockManager) error {
				return errOf(acquire(ctx, m, redislock.WithWaitTimeout(wait)))
			}
		}
	}
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, s *site) {
				err := call(s.managerInLag(time.Hour))
				require.ErrorIs(t, err, redislock.ErrNotAcquired)
				require.True(t, isUnconfirmed(err), err)
				require.NotErrorAs(t, err, new(*redislock.HeldError))
			})
		})
	}
}

func TestDeadlineOfSeveralKeysNamesLaggingReplicas(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		m := s.managerInLag(time.Hour)
		ctx, cancel := context.WithTimeout(ctx, 800*time.Millisecond)
		defer cancel()
		err := m.DoAll(ctx, []string{"a", "b"}, maxTTL, nothing)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, redislock.ErrNotAcquired)
		require.True(t, isUnconfirmed(err), err)
	})
}

func TestLagIsNotBlamedOnAFormerHolder(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		m, former := s.managerInLag(time.Hour), harness.Acquire(t, s.Manager, "a", maxTTL)
		_, err := m.TryLock(ctx, "a", maxTTL)
		require.ErrorAs(t, err, new(*redislock.HeldError))
		require.NoError(t, former.Unlock())

		err = m.DoAll(ctx, []string{"a", "b"}, maxTTL, nothing, redislock.WithWaitTimeout(800*time.Millisecond))
		require.True(t, isUnconfirmed(err), err)
		require.NotErrorAs(t, err, new(*redislock.HeldError))
	})
}

func TestCloseIsNotBlamedOnAnEarlierLag(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		m := s.managerInLag(700 * time.Millisecond)
		l := m.LockAll(ctx, []string{"a", "b"}, maxTTL)
		time.Sleep(100 * time.Millisecond)
		harness.Acquire(t, s.Manager, "a", maxTTL)
		time.Sleep(time.Second)
		require.NoError(t, m.Close())
		err := l.Wait().Err
		require.ErrorIs(t, err, redislock.ErrClosed)
		require.False(t, isUnconfirmed(err), err)
	})
}

func TestFailureOfRedisIsNotBlamedOnAnEarlierLag(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		const loading = "LOADING Redis is loading the dataset in memory"
		m := s.managerInLag(time.Hour)
		l := m.LockAll(ctx, []string{"a", "b"}, maxTTL, redislock.WithWaitTimeout(2*time.Second))
		time.Sleep(100 * time.Millisecond)
		s.Server.SetError(loading)
		defer s.Server.Server().SetPreHook(s.answerInfo)
		err := l.Wait().Err
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.ErrorContains(t, err, loading)
		require.False(t, isUnconfirmed(err), err)
	})
}

func TestBusyKeyIsNotBlamedOnAnEarlierLag(t *testing.T) {
	for name, occupy := range map[string]func(*testing.T, *site){
		"a later key": func(t *testing.T, s *site) { harness.Acquire(t, s.Manager, "b", maxTTL) },
		"the unconfirmed key": func(t *testing.T, s *site) {
			time.AfterFunc(100*time.Millisecond, func() { assert.NoError(t, s.Manager.Lock(ctx, "a", maxTTL).Wait().Err) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, s *site) {
				occupy(t, s)
				m := s.managerInLag(700 * time.Millisecond)
				err := m.DoAll(ctx, []string{"a", "b"}, maxTTL, nothing, redislock.WithWaitTimeout(2*time.Second))
				require.ErrorAs(t, err, new(*redislock.HeldError))
				require.False(t, isUnconfirmed(err), err)
			})
		})
	}
}

// A caller that sleeps for RetryAfter and then tries again would repeat its function.
func TestPauseOfANestedCallIsNotThatOfTheOuterOne(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		inner := &redislock.Error{Op: "do", Key: "inner", Err: &errs.Pause{Message: "paused", Left: time.Second}}
		require.ErrorAs(t, inner, new(*redislock.PauseError))
		err := b.Manager.Do(ctx, "key", time.Minute, func(context.Context) error { return inner })
		require.ErrorIs(t, err, inner)
		require.NotErrorAs(t, err, new(*redislock.PauseError))
	})
}
