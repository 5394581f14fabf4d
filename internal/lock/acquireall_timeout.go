package lock

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/errs"
)

// This file implements WithWaitTimeout for several keys.

// rollbackMargin is how much of rollbackTimeout an overtime leaves for the releases, besides their round trip.
const rollbackMargin = 10 * time.Millisecond

// An overtime lets a multi-key call finish its requests if its turn has come when its wait times out. On a crowded key,
// each turn comes just before then. The call may still wait for its later keys, which each newcomer's first attempt takes
// for a moment. If it fails, it reports the timeout.
type overtime struct {
	began   time.Time
	reason  error // the timeout
	missing int   // the index of the key that the call still lacked
	part    *Lock // the part for that key
}

// err returns the timeout, with the part's latest failure to reach Redis and its HeldError, if any.
func (o *overtime) err() error {
	return cancelReason{o.reason}.with(o.part.Failure(), o.part.Refusal())
}

// limitWaitForParts makes the call give up when its WithWaitTimeout is over, unless stop is called first. The timeout bounds
// the wait for others, so it must not end the first attempt. The caller does not hold the mutex.
func (l *Lock) limitWaitForParts() (stop func()) {
	d, mk := l.Options.Wait, l.multiKey
	if d == 0 {
		return func() {}
	}
	timeout := errs.Causes(errs.ErrNotAcquired, fmt.Errorf("its turn did not come within %v", d))
	end := l.Began.Add(d)
	if time.Until(end) <= 0 {
		mk.end(timeout)
	}
	timer := l.table.Mu.After(time.Until(end), func() { l.waitForPartsTimedOut(timeout, end) })
	return func() { timer.Stop() }
}

// waitForPartsTimedOut ends a call that still waits for its turn, and begins the overtime of any other.
func (l *Lock) waitForPartsTimedOut(reason error, at time.Time) {
	mk := l.multiKey
	if l.state != Waiting || mk.ctx.Err() != nil || len(mk.locks) == 0 || slices.ContainsFunc(mk.locks, (*Lock).awaitsTurn) {
		mk.end(reason)
		return
	}
	n := min(mk.countLeadingHeld(at), mk.lastIndex())
	p := mk.locks[n]
	mk.overtime = &overtime{began: at, reason: reason, missing: n, part: p}
	length := rollbackTimeout - rollbackMargin - l.table.backend.RoundTrip(p.Key)
	timer := l.table.Mu.After(length-time.Since(at), func() { mk.end(reason) })
	context.AfterFunc(mk.ctx, func() { timer.Stop() })
	if p.state == Waiting && !p.Try {
		p.abandonWait(reason) // which lets the confirmation finish, and prepares the HeldError
	}
}

// awaitsTurn reports whether a part waits for other callers, and not just for a reply.
func (l *Lock) awaitsTurn() bool { return l.state == Waiting && !l.Try && !l.IsConfirming() }
