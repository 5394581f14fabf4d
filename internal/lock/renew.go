package lock

import (
	"container/heap"
	"math"
	"time"

	"github.com/redislock/redislock/internal/clock"
)

// renewals prolongs the leases with WithAutoRenew. One timer serves all of them, and the renewals that are
// due are sent together. It is guarded by the manager's mutex.
//
// Invariant: a lease is in the heap, or its renewal is under way, from Hold until it is no longer held or reaches the
// end of its longest hold.
type renewals struct {
	due   renewalHeap
	fire  func() // what the timer calls, with the mutex held
	timer *time.Timer
}

// A renewal is the extra state of a lease with WithAutoRenew. Its times are offsets: see since.
type renewal struct {
	ttl    time.Duration // the TTL of each renewal; the first TTL may have been longer
	at     time.Duration // when the next one is due
	end    time.Duration // when the longest hold is over
	capped bool          // renewed up to the end
}

// newRenewal returns the renewal state for a hold that begins now.
func (table *Table) newRenewal(o *LockOptions, now time.Time) *renewal {
	return &renewal{ttl: o.ttl, end: table.endOfHold(o, now)}
}

// endOfHold returns the end of the longest hold that begins now. A hold without a limit ends at the last offset there is.
func (table *Table) endOfHold(o *LockOptions, now time.Time) time.Duration {
	if o.MaxHold > clock.MaxTTL {
		return math.MaxInt64
	}
	return table.since(now) + o.MaxHold
}

// withinHold returns the end of a renewed lease, as far as it counts: a renewal that Redis ran late must not prolong the
// longest hold.
func (l *Lease) withinHold(validUntil time.Time) time.Time {
	if at := l.table.since(validUntil); at > l.renewal.end {
		return validUntil.Add(l.renewal.end - at)
	}
	return validUntil
}

// RenewShare is how many times a lease is renewed per TTL.
const RenewShare = 3

// maxRenewals bounds how many renewals are attempted per TTL.
const maxRenewals = 30

// add schedules the next renewal.
func (r *renewals) add(table *Table, l *Lease, now time.Time) {
	if table.Closed() || table.Ended != nil || l.heapAt >= 0 {
		return
	}
	// Less than a TTL is left of a lease that was granted late or not renewed in
	// time.
	ttl := l.renewal.ttl
	l.renewal.at = table.since(now) + max(min(ttl, l.ValidUntil.Sub(now))/RenewShare, ttl/maxRenewals)
	if l.extras().inflated != 0 {
		l.renewal.at = table.since(now) + min(ttl/maxRenewals, time.Second)
	}
	heap.Push(&r.due, l)
	if l.heapAt == 0 {
		r.setTimer(table, now)
	}
}

func (r *renewals) remove(l *Lease) {
	if l.heapAt >= 0 {
		heap.Remove(&r.due, int(l.heapAt))
	}
}

func (r *renewals) setTimer(table *Table, now time.Time) {
	if len(r.due) == 0 {
		return
	}
	wait := r.due[0].renewal.at - table.since(now)
	if r.timer == nil {
		r.timer = table.Mu.AfterFirst(wait, r.fire)
	} else {
		r.timer.Reset(wait)
	}
}

func (r *renewals) stop() {
	if r.timer != nil {
		r.timer.Stop()
	}
	for _, l := range r.due {
		l.heapAt = -1
	}
	r.due = nil
}

// renewed schedules the next renewal once one has been answered or given up.
func (r *renewals) renewed(table *Table, l *Lease, now time.Time) {
	if l.state != Held || !l.renews {
		return
	}
	l.renewal.capped = table.since(l.ValidUntil) >= l.renewal.end-table.Drift(l.renewal.ttl)-time.Millisecond
	if !l.renewal.capped {
		r.add(table, l, now)
	}
}

// renewalHeap is a heap.Interface, the earliest first.
type renewalHeap []*Lease

func (h renewalHeap) Len() int           { return len(h) }
func (h renewalHeap) Less(i, j int) bool { return h[i].renewal.at < h[j].renewal.at }
func (h renewalHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapAt, h[j].heapAt = int32(i), int32(j)
}

func (h *renewalHeap) Push(x any) {
	l := x.(*Lease)
	l.heapAt = int32(len(*h))
	*h = append(*h, l)
}

func (h *renewalHeap) Pop() any {
	old := *h
	l := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	l.heapAt = -1
	return l
}

func (l *Lease) stopRenewing() {
	l.renews = false
	l.table.renewals.remove(l)
}

// RenewalTTL returns by how much a renewal that is sent now prolongs the lease: not beyond the longest hold.
func (l *Lease) RenewalTTL(now time.Time) time.Duration {
	left := l.renewal.end - l.table.since(now)
	return max(time.Millisecond, min(l.renewal.ttl, left.Truncate(time.Millisecond)))
}

// RestartRenewals counts the longest hold from now on, for the next holder of the same lease.
func (l *Lease) RestartRenewals(now time.Time) {
	table := l.table
	table.renewals.remove(l)
	l.renewal = table.newRenewal(l.Options, now)
	table.renewals.add(table, l, now)
}

// renewFor renews the group's lease as a re-entry has asked for.
func (g *Group) renewFor(reentry *Lease, now time.Time) {
	shared := g.Lease
	g.renewedFor = reentry
	shared.renews = true
	shared.renewal = shared.table.newRenewal(reentry.Options, reentry.Began)
	shared.table.renewals.add(shared.table, shared, now)
}

// passRenewalsOn ends the renewals for a re-entry that leaves. They go on if another one has asked for them.
func (g *Group) passRenewalsOn() {
	g.renewedFor = nil
	g.Lease.stopRenewing()
	for _, l := range g.Members {
		if l.IsReentry() && l.renews && !l.HasEnded() && g.Lease.state == Held {
			g.renewFor(l, time.Now())
			return
		}
	}
}
