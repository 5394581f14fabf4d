package lock

import (
	"cmp"
	"slices"
	"time"
)

// A waiter's lease begins when Redis hands the key over, so a waiter that learns late of its turn gets only the rest. A
// top-up makes up for that: it is a renewal, of a lock without WithAutoRenew, to one TTL from when the caller was told.
//
// Like any renewal, it waits for a third of what is left. So the caller is told at once, and brief work costs no request,
// however slow Redis is. A try or a free key gets none: a periodic job whose lock is left to expire would skip a run.

// minTopUp is how much of a lease must be missing, besides a tenth of its TTL, to be worth a request.
const minTopUp = time.Second

// MakeUpForLateTurn is called after Hold. If the caller has waited and its lease is short, it schedules a top-up, or
// brings the first renewal forward.
func (l *Lease) MakeUpForLateTurn(now time.Time) {
	if l.state != Held || !l.hasWaited() {
		return
	}
	switch ttl := l.requestedTTL(); {
	case l.renews:
		// The shortest pause between renewals could outlast this lease.
		if wait := l.untilMargin(now) / RenewalsPerTTL; wait < ttl/maxRenewals {
			l.table.renewals.remove(l)
			l.scheduleRenewalIn(wait, now)
		}
	case l.table.Opts.Replicas > 0: // no replica would confirm a top-up, so a failover could give two holders
	case ttl-l.ValidUntil.Sub(now) > max(ttl/10, minTopUp):
		l.ensureExtras().topUpEnd = l.table.offset(now) + ttl
		l.scheduleTopUp(now)
	}
}

// hasWaited reports whether the caller of a held lease, or the readers of its group, had found the key taken.
func (l *Lease) hasWaited() bool {
	if l.IsGroup() {
		return l.Group.Members[0].caller.queued
	}
	return l.caller.queued
}

// requestedTTL returns the TTL that the caller gave. The lease's own is longer if a minimum hold is.
func (l *Lease) requestedTTL() time.Duration { return cmp.Or(l.Options.ttl, l.TTL) }

// topUpEnd returns until when a top-up prolongs the lease (see Table.offset), or 0 if its turn was not late.
func (l *Lease) topUpEnd() time.Duration { return l.readExtras().topUpEnd }

// scheduleTopUp schedules the top-up of a lease that is not renewed, if it needs one.
func (l *Lease) scheduleTopUp(now time.Time) {
	if l.needsTopUp() {
		l.renewal = &renewal{ttl: l.requestedTTL(), end: l.topUpEnd(), isTopUp: true}
		l.scheduleRenewalIn(l.untilMargin(now)/RenewalsPerTTL, now)
	}
}

// needsTopUp reports whether a late turn has yet to be made up for, for the lease or one of its members. Extend or the
// request of a local handover may have done that.
func (l *Lease) needsTopUp() bool {
	end := l.topUpEnd()
	return end != 0 && slices.ContainsFunc(append(l.Members(), l), func(x *Lease) bool {
		return x.state == Held && !x.isRenewedUpTo(end, l.TTL)
	})
}
