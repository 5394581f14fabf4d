package lock

import (
	"math"
	"time"

	"github.com/redislock/redislock/internal/clock"
)

// This file renews the leases with WithAutoRenew. Renewals that are due at about the same time are sent together.
//
// Invariant: a lease is in Table.renewals, or its renewal is in flight, from Hold until it is no longer held or reaches
// its MaxHold.

// A renewal is the extra state of a lease with WithAutoRenew.
type renewal struct {
	ttl    time.Duration // the TTL of each renewal; the first TTL may have been longer
	end    time.Duration // when MaxHold is reached: see Table.offset
	capped bool          // the lease was renewed up to end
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

// capToMaxHold limits validUntil to the end of MaxHold, which a renewal that Redis ran late must not exceed.
func (l *Lease) capToMaxHold(validUntil time.Time) time.Time {
	if at := l.table.offset(validUntil); at > l.renewal.end {
		return validUntil.Add(l.renewal.end - at)
	}
	return validUntil
}

// RenewalsPerTTL is how many times a lease is renewed per TTL.
const RenewalsPerTTL = 3

// maxRenewals bounds how many renewals are attempted per TTL.
const maxRenewals = 30

// scheduleRenewal schedules the next renewal, unless one is scheduled already.
func (l *Lease) scheduleRenewal(now time.Time) {
	table, ttl := l.table, l.renewal.ttl
	if table.Closed() || table.ClientErr != nil || table.renewals.contains(l) {
		return
	}
	// A lease that was granted or renewed late has less than a TTL left.
	wait := max(min(ttl, l.ValidUntil.Sub(now))/RenewalsPerTTL, ttl/maxRenewals)
	if l.extras().inflatedUntil != 0 {
		wait = min(ttl/maxRenewals, time.Second)
	}
	table.renewals.push(l, table.offset(now)+wait)
	table.renewals.rearm(table.offset(now))
}

// renewalEnded schedules the next renewal after the previous one was answered or has failed.
func (l *Lease) renewalEnded(now time.Time) {
	if l.state != Held || !l.renews {
		return
	}
	l.renewal.capped = l.table.offset(l.ValidUntil) >= l.renewal.end-l.table.Drift(l.renewal.ttl)-time.Millisecond
	if !l.renewal.capped {
		l.scheduleRenewal(now)
	}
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

// renewFor starts to renew the group's lease with the options of a re-entry.
func (g *Group) renewFor(reentry *Lease, now time.Time) {
	shared := g.Lease
	g.renewedFor = reentry
	shared.renews = true
	shared.renewal = shared.table.newRenewal(reentry.Options, reentry.Began)
	shared.scheduleRenewal(now)
}

// transferRenewals stops the renewals that a leaving re-entry requested, and continues them for another re-entry with
// WithAutoRenew, if there is one.
func (g *Group) transferRenewals() {
	g.renewedFor = nil
	g.Lease.stopRenewing()
	for _, l := range g.Members {
		if l.IsReentry() && l.renews && !l.HasEnded() && g.Lease.state == Held {
			g.renewFor(l, time.Now())
			return
		}
	}
}
