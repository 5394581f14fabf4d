package lock

import (
	"context"
	"errors"
	"time"

	"github.com/redislock/redislock/internal/errs"
)

// This file tells a caller the outcome of its call.
//
// Invariant: the first Wait decides, and it does not report a lock as acquired that is known to be lost (G7). Every public
// call that acquires gets its outcome from wait.

// Wait blocks until the lock is acquired or has failed, and returns the result. It releases nothing: its caller has the
// lock already, and may be at work within a loss margin or the grace period of a Break (G1).
func (l *Lock) Wait() Result {
	r, _ := l.wait()
	return r
}

// WaitOrRelease is Wait for a call that hands the lock out only after a success. Nobody else could unlock, so it releases
// what is left of a lost lock.
func (l *Lock) WaitOrRelease() error {
	r, withdrawn := l.wait()
	if withdrawn {
		l.table.Mu.LockAsHolder()
		l.WaiveMinHold()
		l.table.Mu.Unlock()
		now, cancel := context.WithCancel(context.Background())
		cancel() // so that the call does not wait for Redis
		_ = l.Relinquish(now)
	}
	return r.Err
}

// wait returns the result, and whether it has just turned a grant into a failure.
func (l *Lock) wait() (r Result, withdrawn bool) {
	if l.IsNone() {
		return Result{Err: l.reason}, false
	}
	a := l.outcome.read()
	l.table.Mu.LockAsHolder()
	withdrawn = !a.told && a.Err == nil && l.withdrawIfLost(a)
	a.told = true
	r = a.Result
	l.table.Mu.UnlockAndRun()
	if r.Err == nil && l.table.Opts.Profile {
		l.addToProfile()
	}
	return r, withdrawn
}

// withdrawIfLost turns the answer for a granted lock into a failure if the lock is lost, and reports whether it is.
func (l *Lock) withdrawIfLost(a *answer) bool {
	if l.isHeldByCaller() {
		// The timer is late in a paused process. Until reads one clock, and Now two.
		if margin := l.chosenMargin(); time.Until(a.ValidUntil) <= margin {
			l.LoseIfExpired(time.Now().Add(margin))
		}
		l.LoseIfKeyGone()
	}
	loss := l.reason
	if l.readExtras().releasedByValue {
		loss = errs.Causes(errs.ErrLost, errs.ErrReleasedByValue)
	}
	if !errors.Is(loss, errs.ErrLost) {
		return false
	}
	a.Result = Result{Err: l.table.NewError(l.call, l.Key, errs.Causes(errs.ErrNotAcquired, loss)), Waited: a.Waited}
	return true
}

// Settled returns a channel that is closed when Wait would not block: the lock was acquired, or has failed.
func (l *Lock) Settled() <-chan struct{} {
	if l.IsNone() {
		return alreadyClosed
	}
	l.table.Mu.Lock()
	if l.readExtras().settled == nil && l.state == Waiting {
		l.ensureExtras().settled = make(chan struct{})
	}
	settled := l.readExtras().settled
	l.table.Mu.Unlock()
	if settled == nil {
		l.outcome.read() // the result is set, or is about to be
		return alreadyClosed
	}
	return settled
}
