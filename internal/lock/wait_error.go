package lock

import (
	"cmp"
	"errors"
	"os"
	"time"

	"github.com/redislock/redislock/internal/errs"
)

// This file builds the error of a call for one key whose wait has ended.

// overdueAfter is how long a call must have heard nothing for Redis to be blamed, and not a context that was nearly over.
const overdueAfter = 250 * time.Millisecond

// IsConfirming reports whether the turn of a call that waits in line has come, and is being confirmed.
func (l *Lease) IsConfirming() bool { return !l.Try && l.InRedis().Driver.Progress().Confirming }

// stopWaiting handles a lock whose context or wait timeout ended before it got the key. If the key is known to be taken,
// Notifier.Refuse names the holder in the error, and lets a turn that has come be confirmed. Any other lock has waited only
// for Redis, and is abandoned. overdue says that Redis has had the time to answer.
func (l *Lock) stopWaiting(reason error, overdue bool) {
	switch ln, heldBack := l.Line, l.InRedis().Driver.Progress().HeldBack; {
	case l.readExtras().refusal != nil: // the call was about to fail with this error anyway
		l.Abandon(l.readExtras().refusal)
	case heldBack != nil:
		l.SetFailure(heldBack) // for the error of a multi-key lock
		l.Abandon(errs.Causes(reason, heldBack))
	case isTryCall(l.call), l.IsReentry(), !ln.hasMetHolder():
		l.SetFailure(l.whyUnserved(overdue))
		l.Abandon(l.table.unservedError(reason, l.Failure()))
	default:
		if l.Trouble() == nil { // or else Refuse names that
			reason = errs.Causes(reason, l.InRedis().Failure())
		}
		l.table.notifier.Refuse(&l.Lease, reason)
	}
}

// AbandonLateGrant fails a lease whose grant has come after the end of its context, but got the mutex before contextEnded did.
// The call gets the error that it would have had in the other order.
func (l *Lease) AbandonLateGrant() { l.caller.stopWaiting(errs.FromContext(l.Ctx(), nil), false) }

// whyUnserved returns why Redis has not served a call that has waited for nothing else, or nil if it has not had the time.
func (l *Lock) whyUnserved(overdue bool) error {
	failure := cmp.Or(l.InRedis().Failure(), l.Trouble())
	switch {
	case errors.Is(failure, errs.ErrNoAnswer):
	case errors.Is(failure, os.ErrDeadlineExceeded):
		return errs.Causes(errs.ErrNoAnswer, failure)
	case failure == nil && overdue:
		return errs.ErrNoAnswer
	case failure != nil && !l.table.backend.BlamesRedis(failure): // an outage may have followed it
		return errs.Causes(failure, l.Trouble())
	}
	return failure
}

// unservedError returns the error of a call that Redis has not served. If Redis refuses the client, as for a wrong password,
// ErrNotAcquired is left out: it would say that others have the key.
func (table *Table) unservedError(reason, failure error) error {
	isReply := errors.As(failure, new(interface{ RedisError() })) // a redis.Error
	if errors.Is(reason, errs.ErrNotAcquired) && isReply && !table.backend.BlamesRedis(failure) {
		return failure
	}
	return errs.Causes(reason, failure)
}
