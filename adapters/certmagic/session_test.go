package certmagiclock_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	certmagiclock "github.com/redislock/redislock/adapters/certmagic"
	"github.com/redislock/redislock/redislocktest"
)

func TestSessionCannotLockTheSameNameTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		storage := certmagiclock.Wrap(nil, locks.LockManager)
		ctx, cancel := context.WithTimeout(locks.Session(t.Context()), time.Minute)
		defer cancel()
		require.NoError(t, storage.Lock(ctx, "name"))
		require.ErrorIs(t, storage.Lock(ctx, "name"), redislock.ErrReentrant)
		require.NoError(t, storage.Unlock(ctx, "name"))
	})
}

func TestDeadlockWithinOneProcessIsFound(t *testing.T) {
	for name, lost := range map[string]bool{"held": false, "lost": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				storage := certmagiclock.Wrap(nil, locks.LockManager)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				one, other := locks.Session(ctx), locks.Session(ctx)
				require.NoError(t, storage.Lock(one, "a"))
				require.NoError(t, storage.Lock(other, "b"))
				if lost {
					locks.Lose("certmagic:a")
				}
				outcomes := make(chan error)
				cross := func(ctx context.Context, has, wants string) {
					err := storage.Lock(ctx, wants)
					if err == nil {
						_ = storage.Unlock(ctx, wants)
					}
					_ = storage.Unlock(ctx, has)
					outcomes <- err
				}
				go cross(one, "a", "b")
				go cross(other, "b", "a")
				first, second := <-outcomes, <-outcomes
				require.ErrorIs(t, errors.Join(first, second), redislock.ErrDeadlock)
				require.True(t, first == nil || second == nil, "only one gives way")
			})
		})
	}
}

func TestNextLocalCallerWaitsForUnlockOfALostLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		storage := certmagiclock.Wrap(nil, locks.LockManager)
		require.NoError(t, storage.Lock(t.Context(), "name"))
		locks.Lose("certmagic:name")
		outcomes := make(chan error, 2)
		for range 2 {
			go func() { outcomes <- storage.Lock(t.Context(), "name") }()
		}
		time.Sleep(time.Minute)
		require.NoError(t, storage.(certmagic.LockLeaseRenewer).RenewLockLease(t.Context(), "name", time.Hour))
		for range 2 {
			synctest.Wait()
			require.Empty(t, outcomes)
			require.NoError(t, storage.Unlock(t.Context(), "name"))
			require.NoError(t, <-outcomes)
		}
		require.NoError(t, storage.Unlock(t.Context(), "name"))
	})
}
