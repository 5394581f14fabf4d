package scheduled

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

// refusedByGuard returns the error of a try in a pause of the restart guard, which lasts for a second.
func refusedByGuard(t *testing.T) error {
	t.Helper()
	another, _ := adaptertest.Guarded(t, time.Second)
	_, err := Run{Locks: another()}.Try(t.Context(), "job", time.Second)
	return err
}

func TestTryLeavesAPauseToItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		left, paused := Pause(refusedByGuard(t))
		require.True(t, paused)
		require.InDelta(t, time.Second, left, float64(100*time.Millisecond))
		require.Less(t, time.Since(began), tryPause)
	})
}

// An instance that tries late may find no trace of the run that another has started at the end of the pause.
func TestAwaitPauseEndsWithThePauseWhileRedisIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locks.Slow(4 * time.Second)
		refusal := refusedByGuard(t)
		left, _ := Pause(refusal)
		began := time.Now()
		require.NoError(t, AwaitPause(t.Context(), locks.LockManager, refusal))
		require.Equal(t, left, time.Since(began))
	})
}
