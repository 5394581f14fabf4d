package scheduled

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

// pauseOf imitates the restart guard's refusal.
type pauseOf time.Duration

func (pauseOf) Error() string               { return "held back" }
func (p pauseOf) RetryAfter() time.Duration { return time.Duration(p) }

// An instance that tries late may find no trace of the run that another has started at the end of the pause.
func TestAwaitPauseEndsWithThePauseWhileRedisIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locks.Slow(4 * time.Second)
		began := time.Now()
		require.NoError(t, AwaitPause(t.Context(), locks.LockManager, &redislock.Error{Key: "job", Err: pauseOf(time.Second)}))
		require.Equal(t, time.Second, time.Since(began))
	})
}
