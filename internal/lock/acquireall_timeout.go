package lock

import (
	"fmt"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/errs"
)

// This file implements WithWaitTimeout for several keys.

// maxOvertime is how much of rollbackTimeout a call may spend on its overtime. The rest is enough for the releases
// if Redis is near; otherwise they finish after the call has returned.
const maxOvertime = 90 * time.Millisecond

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
	soft := l.table.Mu.After(time.Until(end), func() { mk.waitTimedOut(timeout, end) })
	hard := l.table.Mu.After(time.Until(end.Add(maxOvertime)), func() { mk.end(timeout) })
	return func() {
		soft.Stop()
		hard.Stop()
	}
}

// waitTimedOut ends a call that still waits for its turn, and begins the overtime of any other.
func (mk *multiKey) waitTimedOut(reason error, at time.Time) {
	if mk.ctx.Err() != nil || len(mk.locks) == 0 || slices.ContainsFunc(mk.locks, (*Lock).awaitsTurn) {
		mk.end(reason)
		return
	}
	n := min(mk.countLeadingHeld(at), mk.lastIndex())
	p := mk.locks[n]
	mk.overtime = &overtime{began: at, reason: reason, missing: n, part: p}
	if p.state == Waiting && !p.Try {
		p.abandonWait(reason) // which lets the confirmation finish, and prepares the HeldError
	}
}

// awaitsTurn reports whether a part waits for other callers, and not just for a reply.
func (l *Lock) awaitsTurn() bool { return l.state == Waiting && !l.Try && !l.IsConfirming() }
