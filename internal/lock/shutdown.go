package lock

import (
	"context"
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/errs"
)

// A closed manager tries a release only a few times. So Shutdown waits for all releases, with the usual retries, before
// it closes the manager.

// A sender is a Backend that reports the status of its requests. Its methods are called with the mutex held.
type sender interface {
	// IsSettled reports whether enough servers have answered all requests other than extensions.
	IsSettled() bool

	// AnyPostponed reports whether a server has refused a request that will be sent again.
	AnyPostponed() bool
}

const (
	// cleanupTimeout is how long Shutdown waits for an unresponsive server to answer requests that release no caller's
	// lock.
	cleanupTimeout = 250 * time.Millisecond

	// shutdownPollInterval is how often Shutdown checks for replies that end no lease, and so do not wake it.
	shutdownPollInterval = 50 * time.Millisecond
)

// Shutdown fails all waiters and new calls, waits until the holders have finished or ctx ends, and closes the manager.
func (table *Table) Shutdown(ctx context.Context) error {
	if ctx == nil {
		return table.NewError(CallShutdown, "", errs.Invalid("context is nil"))
	}
	done := ctx.Done()
	table.Mu.Lock()
	table.AdvanceTo(base.Stopping)
	table.rejectWaiters()
	table.awaitIdle(done)
	left, releases := table.heldLeases.count(), table.shutdown.releases
	table.Mu.UnlockAndRun()
	var reasons []error
	if left > 0 {
		held := fmt.Errorf("locks that are still held: %d", left)
		if ctx.Err() != nil {
			reasons = append(reasons, errs.FromContext(ctx, held))
		} else {
			reasons = append(reasons, errs.ErrClosed, held) // Close was called meanwhile
		}
	}
	if err := table.close(); err != nil {
		if left == 0 && releases > 0 && ctx.Err() != nil {
			reasons = append(reasons, errs.FromContext(ctx, fmt.Errorf("releases that Redis has not confirmed: %d", releases)))
		}
		reasons = append(reasons, err)
	}
	if len(reasons) > 0 {
		return table.NewError(CallShutdown, "", errs.Causes(reasons...))
	}
	return nil
}

// awaitIdle returns once nothing is held or being released, done is closed, or the manager is closed. It releases the
// mutex while it waits.
func (table *Table) awaitIdle(done <-chan struct{}) {
	table.Mu.AssertHeld()
	lastActivity := time.Now() // when there was last a reason to wait for a server
	for !base.IsClosed(done) && !base.IsClosed(table.CloseDone) {
		var poll <-chan time.Time
		if table.heldLeases.count() == 0 {
			s, sends := table.backend.(sender)
			switch {
			case table.shutdown.resumes > 0: // a call of Resume is about to hold a lock that is in use
			case !sends, s.IsSettled(), table.ClientErr != nil:
				return
			case table.shutdown.releases > 0, s.AnyPostponed():
				lastActivity = time.Now()
			case time.Since(lastActivity) >= cleanupTimeout: // the unanswered requests release no caller's lock
				return
			}
			poll = time.After(shutdownPollInterval)
		}
		if table.shutdown.changed == nil {
			table.shutdown.changed = make(chan struct{})
		}
		changed := table.shutdown.changed
		table.Mu.UnlockAndRun()
		select {
		case <-changed:
		case <-poll:
		case <-table.CloseDone:
		case <-done:
		}
		table.Mu.Lock()
		if poll == nil {
			lastActivity = time.Now()
		}
	}
}
