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
// call that acquires gets its outcome from Wait.

// Wait blocks until the lock is acquired or has failed, and returns the result.
func (l *Lock) Wait() Result {
	if l.IsNone() {
		return Result{Err: l.reason}
	}
	a := l.outcome.read()
	l.table.Mu.LockAsHolder()
	withdrawn := !a.told && a.Err == nil && l.withdrawIfLost(a)
	a.told = true
	r := a.Result
	// Nobody has to unlock after a failure. But a caller that went by Settled may be at work, within a loss margin or the
	// grace period of a Break (G1).
	release := withdrawn && l.readExtras().settled == nil
	if release {
		l.WaiveMinHold()
	}
	l.table.Mu.UnlockAndRun()
	if release {
		now, cancel := context.WithCancel(context.Background())
		cancel() // so that Wait does not wait for Redis
		_ = l.Relinquish(now)
	}
	if r.Err == nil && l.table.Opts.Profile {
		l.addToProfile()
	}
	return r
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
	} else if l.readExtras().settled == nil && l.state == Held {
		l.ensureExtras().settled = alreadyClosed // tells Wait that the caller may be at work
	}
	settled := l.readExtras().settled
	l.table.Mu.Unlock()
	if settled == nil || settled == alreadyClosed {
		l.outcome.read() // the result is set, or is about to be
		return alreadyClosed
	}
	return settled
}
