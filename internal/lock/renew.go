package lock

import (
	"math"
	"time"

	"github.com/redislock/redislock/internal/clock"
)

// This file renews the leases with WithAutoRenew. Renewals that are due at about the same time are sent together.
//
// Invariant: a lease is in Table.renewals, or its renewal is in flight, from Hold until it is no longer held or reaches
// its MaxHold. Other leases are there only for a top-up: see topup.go.

// A renewal is the extra state of a lease with WithAutoRenew, or with a top-up.
type renewal struct {
	ttl     time.Duration // the TTL of each renewal; the first TTL may have been longer
	end     time.Duration // when MaxHold, or the end of the top-up, is reached: see Table.offset
	capped  bool          // the lease was renewed up to its MaxHold
	isTopUp bool
}

// newRenewal returns the renewal state for a hold that begins now.
func (table *Table) newRenewal(o *LockOptions, now time.Time) *renewal {
	return &renewal{ttl: o.ttl, end: table.maxHoldEnd(o, now)}
}

// maxHoldEnd returns when a hold that begins now reaches MaxHold. Without a limit, it returns the largest offset.
func (table *Table) maxHoldEnd(o *LockOptions, now time.Time) time.Duration {
	if o.MaxHold > clock.MaxTTL {
		return math.MaxInt64
	}
	return table.offset(now) + o.MaxHold
}

// notAfter limits validUntil to the end of a MaxHold, which a renewal that Redis ran late must not exceed.
func (table *Table) notAfter(validUntil time.Time, end time.Duration) time.Time {
	if at := table.offset(validUntil); at > end {
		return validUntil.Add(end - at)
	}
	return validUntil
}

// RenewalsPerTTL is how many times a lease is renewed per TTL.
const RenewalsPerTTL = 3

// maxRenewals bounds how many renewals are attempted per TTL.
const maxRenewals = 30

// scheduleRenewal schedules the next renewal, unless one is scheduled already.
func (l *Lease) scheduleRenewal(now time.Time) {
	ttl := l.renewal.ttl
	// A lease that was granted or renewed late has less than a TTL left.
	left := min(ttl, l.ValidUntil.Sub(now)) - l.Options.LossMargin
	wait := max(left/RenewalsPerTTL, ttl/maxRenewals)
	if l.readExtras().inflatedUntil != 0 {
		wait = min(ttl/maxRenewals, time.Second)
	}
	l.scheduleRenewalIn(wait, now)
}

func (l *Lease) scheduleRenewalIn(wait time.Duration, now time.Time) {
	if table := l.table; !table.Closed() && table.ClientErr == nil && !table.renewals.contains(l) {
		table.renewals.push(l, table.offset(now)+wait)
		table.renewals.rearm(table.offset(now))
	}
}

// renewalEnded schedules the next renewal after the previous one was answered or has failed.
func (l *Lease) renewalEnded(now time.Time) {
	if l.state != Held {
		return
	}
	if l.renews {
		l.renewal.capped = l.isRenewedUpTo(l.renewal.end, l.renewal.ttl)
	}
	switch {
	case l.wantsRenewal():
		l.scheduleRenewal(now)
	case l.needsTopUp(): // the renewals of a re-entry had taken its place, and have reached their MaxHold
		l.stopRenewing()
		l.scheduleTopUp(now)
	}
}

// isRenewedUpTo reports whether the lease lasts as long as a renewal by ttl that is limited to end can make it.
func (l *Lease) isRenewedUpTo(end, ttl time.Duration) bool {
	return l.table.offset(l.ValidUntil) >= end-l.table.Drift(ttl)-time.Millisecond
}

// wantsRenewal reports whether a held lease is still to be renewed, or topped up.
func (l *Lease) wantsRenewal() bool {
	if l.renews {
		return !l.renewal.capped
	}
	return l.needsTopUp()
}

func (l *Lease) stopRenewing() {
	l.renews = false
	l.table.renewals.remove(l)
}

// renewalTTL returns the TTL for a renewal that is sent now, which does not reach beyond MaxHold.
func (l *Lease) renewalTTL(now time.Time) time.Duration {
	left := l.renewal.end - l.table.offset(now)
	return max(time.Millisecond, min(l.renewal.ttl, left.Truncate(time.Millisecond)))
}

// RestartRenewals counts MaxHold from now, for the next holder of the same lease.
func (l *Lease) RestartRenewals(now time.Time) {
	table := l.table
	table.renewals.remove(l)
	l.renewal = table.newRenewal(l.Options, now)
	l.scheduleRenewal(now)
}

// renewForReentries is called when a re-entry with WithAutoRenew comes or goes. It renews the group's lease with the
// options of the re-entry whose MaxHold ends last, unless the lease is still renewed by its own options.
func (g *Group) renewForReentries(now time.Time) {
	shared := g.Lease
	if shared.state != Held {
		return
	}
	if g.renewedFor == nil && shared.renews && !shared.renewal.capped { // by its own options
		return
	}
	g.renewedFor = nil
	for _, l := range g.Members {
		wantsRenewals := l.IsReentry() && l.renews && !l.HasEnded()
		if wantsRenewals && (g.renewedFor == nil || l.renewedUntil() > g.renewedFor.renewedUntil()) {
			g.renewedFor = l
		}
	}
	if l := g.renewedFor; l != nil {
		shared.renews, shared.renewal = true, shared.table.newRenewal(l.Options, l.Began)
		shared.scheduleRenewalIn(min(l.Options.ttl, shared.untilMargin(now))/RenewalsPerTTL, now)
	} else {
		shared.stopRenewing()
		shared.scheduleTopUp(now)
	}
}

// renewedUntil returns when a member of a group reaches its MaxHold (see Table.offset), or 0 without WithAutoRenew.
func (l *Lease) renewedUntil() time.Duration {
	switch {
	case !l.renews:
		return 0
	case l.IsReentry():
		return l.table.maxHoldEnd(l.Options, l.Began)
	}
	return l.table.maxHoldEnd(l.Options, l.HeldSince())
}
