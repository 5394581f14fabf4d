package lock

import (
	"container/heap"
	"time"

	"github.com/redislock/redislock/internal/clock"
)

// renewals prolongs the leases of locks with WithAutoRenew: one timer for all of
// them, and those that are due go out together. Guarded by the manager's mutex.
//
// Invariant: a lock is in the heap, or a renewal of it is under way, from hold
// until it is no longer held or its longest hold is in sight.
type renewals struct {
	due   renewalHeap
	timer *time.Timer
}

// A renewal is what a lock with WithAutoRenew has beside others.
type renewal struct {
	ttl    time.Duration // by which the lease is prolonged; the first may have been longer
	at     time.Duration // when the next one is due: see since
	end    time.Time     // when the longest hold is over; zero: never
	capped bool          // renewed up to the end
}

// newRenewal returns that of a lock that is held from now on.
func newRenewal(o *LockOptions, now time.Time) *renewal {
	r := &renewal{ttl: o.ttl}
	if o.MaxHold <= clock.MaxTTL {
		r.end = now.Add(o.MaxHold)
	}
	return r
}

// ttlAt returns by what the lease is prolonged if that is sent now: not beyond the longest hold.
func (r *renewal) ttlAt(now time.Time) time.Duration {
	if r.end.IsZero() {
		return r.ttl
	}
	return max(time.Millisecond, min(r.ttl, r.end.Sub(now).Truncate(time.Millisecond)))
}

// RenewShare is how often a lease is renewed: this many times in a TTL.
const RenewShare = 3

// maxRenewals bounds how often it is tried.
const maxRenewals = 30

// add schedules the next renewal.
func (r *renewals) add(m *Book, l *Tenure, now time.Time) {
	if m.Closed || m.Ended != nil || l.heapAt >= 0 {
		return
	}
	// Less than a TTL is left of a lease that was granted late or not renewed in
	// time.
	ttl := l.renewal.ttl
	l.renewal.at = m.since(now) + max(min(ttl, l.ValidUntil.Sub(now))/RenewShare, ttl/maxRenewals)
	heap.Push(&r.due, l)
	if l.heapAt == 0 {
		r.setTimer(m, now)
	}
}

func (r *renewals) remove(l *Tenure) {
	if l.heapAt >= 0 {
		heap.Remove(&r.due, int(l.heapAt))
	}
}

func (r *renewals) setTimer(m *Book, now time.Time) {
	if len(r.due) == 0 {
		return
	}
	wait := r.due[0].renewal.at - m.since(now)
	if r.timer == nil {
		r.timer = time.AfterFunc(wait, m.renew)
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

// renew sends the renewals that are due, and those that nearly are along with
// them.
func (m *Book) renew() {
	m.Mu.Lock()
	defer m.Exit()
	if m.Closed {
		return
	}
	now := time.Now()
	for n := 0; n < maxAtOnce && len(m.renewals.due) > 0; n++ { // the rest at once, after others
		l := m.renewals.due[0]
		if l.renewal.at-m.since(now) > l.renewal.ttl/20 {
			break
		}
		heap.Remove(&m.renewals.due, 0)
		l.CheckLease(now)
		if l.state != Held {
			continue
		}
		l.Agent.Extend(0, nil)
	}
	m.renewals.setTimer(m, now)
}

// renewed schedules the next renewal once one has been answered or given up.
func (r *renewals) renewed(m *Book, l *Tenure, now time.Time) {
	if l.state != Held || !l.Options.Renew {
		return
	}
	end := l.renewal.end
	l.renewal.capped = !end.IsZero() && !l.ValidUntil.Before(end.Add(-m.Drift(l.renewal.ttl)-time.Millisecond))
	if !l.renewal.capped {
		r.add(m, l, now)
	}
}

// renewalHeap is a heap.Interface, the earliest first.
type renewalHeap []*Tenure

func (h renewalHeap) Len() int           { return len(h) }
func (h renewalHeap) Less(i, j int) bool { return h[i].renewal.at < h[j].renewal.at }
func (h renewalHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapAt, h[j].heapAt = int32(i), int32(j)
}

func (h *renewalHeap) Push(x any) {
	l := x.(*Tenure)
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

func (p *Tenure) renewNoMore() {
	m := p.book
	p.Amend().Renew = false
	m.renewals.remove(p)
}

// RenewalTTL returns by how much a renewal that is sent now prolongs the lease.
func (l *Tenure) RenewalTTL(now time.Time) time.Duration { return l.renewal.ttlAt(now) }

// RestartRenewals counts the longest hold from now on, for the next holder of the same tenure.
func (l *Tenure) RestartRenewals(now time.Time) {
	m := l.book
	m.renewals.remove(l)
	l.renewal = newRenewal(l.Options, now)
	m.renewals.add(m, l, now)
}
