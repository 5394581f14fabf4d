package lock

import (
	"bytes"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/errs"
)

// The process does not run for 11 s, which the test imitates by stopping the timers.
func TestLossAfterAStallSaysWhatIsKnownOfIt(t *testing.T) {
	renewed := func(o *LockOptions) error { o.Renew, o.MaxHold = true, time.Hour; return nil }
	margin := func(o *LockOptions) error { o.LossMargin = 3 * time.Second; return nil }
	for want, opts := range map[string][]LockOption{
		`"process stalled for at least"=8s`: {renewed},
		`"noticed late by"=2s`:              nil,
		`"noticed late by"=5s`:              {margin},
	} {
		synctest.Test(t, func(t *testing.T) {
			var log bytes.Buffer
			p := newFakeBackend(t)
			require.NoError(t, p.Base.Init(slog.New(slog.NewTextHandler(&log, nil))))
			l := startLock(p.Table, "key", 9*time.Second, opts...)
			p.runLocked(func() {
				l.Hold(1, time.Now().Add(9*time.Second), time.Now())
				p.heldLeases.heap.timer.Stop()
				if l.renews {
					p.renewals.timer.Stop()
				}
			})
			time.Sleep(11 * time.Second)
			p.runLocked(p.sendRenewals)
			require.ErrorIs(t, l.Err(), errs.ErrLost)
			synctest.Wait()
			require.Contains(t, log.String(), want)
		})
	}
}
