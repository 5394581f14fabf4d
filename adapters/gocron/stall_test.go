package gocronlock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"

	gocronlock "github.com/redislock/redislock/adapters/gocron"
)

// Half of minHold is longer here than TryLock waits.
func TestLockWaitsOutAStallForHalfOfMinHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locker, err := gocronlock.NewLocker(locks.LockManager, 30*time.Second)
		require.NoError(t, err)
		locks.Slow(time.Hour)
		time.AfterFunc(13*time.Second, func() { locks.Slow(0) })
		lock, err := locker.Lock(t.Context(), "report")
		require.NoError(t, err)
		require.NoError(t, lock.Unlock(t.Context()))

		locks.Slow(time.Hour)
		began := time.Now()
		_, err = locker.Lock(t.Context(), "another")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, 15*time.Second, time.Since(began))
	})
}

func TestLockWaitsOutEachKindOfStall(t *testing.T) {
	adaptertest.OnEachStall(t, "report:started", func(t *testing.T, locks *redislock.LockManager) {
		locker, err := gocronlock.NewLocker(locks, 30*time.Second)
		require.NoError(t, err)
		lock, err := locker.Lock(t.Context(), "report")
		require.NoError(t, err)
		require.NoError(t, lock.Unlock(t.Context()))
	})
}
