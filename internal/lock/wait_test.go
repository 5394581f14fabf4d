package lock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/errs"
)

// The process does not run until the loss margin has begun, which the test imitates by stopping the timer.
func TestWaitAfterAStallReadsTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeBackend(t)
		l := startLock(p.Table, "key", 9*time.Second, func(o *LockOptions) error { o.LossMargin = 3 * time.Second; return nil })
		p.runLocked(func() {
			l.Hold(1, time.Now().Add(9*time.Second), time.Now())
			p.heldLeases.heap.timer.Stop()
		})
		time.Sleep(7 * time.Second)
		require.ErrorIs(t, l.Wait().Err, errs.ErrLost)
	})
}
