package lock

import (
	"context"
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/errs"
)

// This file says how long a caller waits for Redis to confirm a release.
//
// Inside another lock, Do leaves its caller half of the time that it has left: the work under the outer lock is not over, and
// may not need Redis. A caller without a lock may exit next, and then only its wait keeps the key from staying taken.

// errReleaseOverdue ends a wait for a release whose caller needs its time for other things.
var errReleaseOverdue = errs.Causes(
	fmt.Errorf("%w in the time that the caller can spare, the manager keeps trying until the lease ends", errs.ErrNoAnswer),
	context.DeadlineExceeded,
)

// releaseWait returns how long to wait for the release of a leaving lease, and whether that is shorter than for Unlock. left
// is the result of timeLeft, or 0 for a caller that waits as long as Unlock.
func (l *Lease) releaseWait(left time.Duration) (wait time.Duration, shortened bool) {
	full := min(l.TTL, UnlockTimeout)
	if left == 0 || l.HasChosenValue() { // the next call cannot use a chosen value before its release is confirmed
		return full, false
	}
	// A healthy Redis always gets its time. It takes two requests to find a loss, or to get past a silent connection.
	spare := max(left/2, 2*l.Driver.OverdueAfter())
	if spare >= min(full, left) { // giving up would gain the caller nothing
		return full, false
	}
	return spare, true
}

// timeLeft returns how long a caller that holds other locks may go on with ctx: until one of them is lost for lack of a renewal,
// or until its deadline. It returns 0 if ctx has ended or has no lock that is held. The caller does not hold the mutex.
func timeLeft(ctx context.Context) time.Duration {
	var end time.Time
	for sc := scopeOf(ctx); sc != nil; sc = sc.outer {
		if at := sc.lock.heldUntil(); !at.IsZero() && (end.IsZero() || at.Before(end)) {
			end = at
		}
	}
	if end.IsZero() || ctx.Err() != nil {
		return 0
	}
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(end) {
		end = deadline
	}
	return max(time.Until(end), 0)
}

// heldUntil returns when the lock is lost unless it is extended, or the zero time if it is not held. The first of several keys
// stands for all, as there may be very many. The caller does not hold the mutex.
func (l *Lock) heldUntil() time.Time {
	if l.IsNone() {
		return time.Time{}
	}
	l.table.Mu.LockAsHolder()
	defer l.table.Mu.Unlock()
	if !l.isHeldByCaller() {
		return time.Time{}
	}
	if l.multiKey != nil {
		l = l.multiKey.locks[0]
	}
	return l.ValidUntil.Add(-l.lossMargin())
}
