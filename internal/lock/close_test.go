package lock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/errs"
)

// handoverBackend takes the last waiter out of its Line as soon as Close releases the mutex. This simulates a reply
// from Redis that moves the waiter into a local handover.
type handoverBackend struct {
	*fakeBackend
	aside *Lease
}

func (r *handoverBackend) RejectWaiters() {
	if r.aside != nil {
		r.line.Push(r.aside)
		return
	}
	r.Mu.Later(func() {
		r.runLocked(func() {
			r.aside = r.line.Last
			r.line.Remove(r.aside)
		})
	})
}

func TestCloseFailsWaitersThatMoveWhileTheMutexIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeBackend(t)
		p.backend = &handoverBackend{fakeBackend: p}
		var last *Lock
		for range maxChunk + 1 {
			last = startLock(p.Table, "key", time.Minute)
		}
		require.NoError(t, p.Close())
		require.ErrorIs(t, last.Err(), errs.ErrClosed)
	})
}
