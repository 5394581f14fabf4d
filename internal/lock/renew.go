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
func (r *renewals) add(book *Book, t *Tenure, now time.Time) {
	if book.Closed || book.Ended != nil || t.heapAt >= 0 {
		return
	}
	// Less than a TTL is left of a lease that was granted late or not renewed in
	// time.
	ttl := t.renewal.ttl
	t.renewal.at = book.since(now) + max(min(ttl, t.ValidUntil.Sub(now))/RenewShare, ttl/maxRenewals)
	heap.Push(&r.due, t)
	if t.heapAt == 0 {
		r.setTimer(book, now)
	}
}

func (r *renewals) remove(t *Tenure) {
	if t.heapAt >= 0 {
		heap.Remove(&r.due, int(t.heapAt))
	}
}

func (r *renewals) setTimer(book *Book, now time.Time) {
	if len(r.due) == 0 {
		return
	}
	wait := r.due[0].renewal.at - book.since(now)
	if r.timer == nil {
		r.timer = time.AfterFunc(wait, book.renew)
	} else {
		r.timer.Reset(wait)
	}
}

func (r *renewals) stop() {
	if r.timer != nil {
		r.timer.Stop()
	}
	for _, t := range r.due {
		t.heapAt = -1
	}
	r.due = nil
}

// renew sends the renewals that are due, and those that nearly are along with
// them.
func (book *Book) renew() {
	book.Mu.Lock()
	defer book.Exit()
	if book.Closed {
		return
	}
	now := time.Now()
	for n := 0; n < maxAtOnce && len(book.renewals.due) > 0; n++ { // the rest at once, after others
		t := book.renewals.due[0]
		if t.renewal.at-book.since(now) > t.renewal.ttl/20 {
			break
		}
		heap.Remove(&book.renewals.due, 0)
		t.CheckLease(now)
		if t.state != Held {
			continue
		}
		t.Agent.Extend(0, nil)
	}
	book.renewals.setTimer(book, now)
}

// renewed schedules the next renewal once one has been answered or given up.
func (r *renewals) renewed(book *Book, t *Tenure, now time.Time) {
	if t.state != Held || !t.Options.Renew {
		return
	}
	end := t.renewal.end
	t.renewal.capped = !end.IsZero() && !t.ValidUntil.Before(end.Add(-book.Drift(t.renewal.ttl)-time.Millisecond))
	if !t.renewal.capped {
		r.add(book, t, now)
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
	t := x.(*Tenure)
	t.heapAt = int32(len(*h))
	*h = append(*h, t)
}

func (h *renewalHeap) Pop() any {
	old := *h
	t := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	t.heapAt = -1
	return t
}

func (p *Tenure) renewNoMore() {
	book := p.book
	p.Amend().Renew = false
	book.renewals.remove(p)
}

// RenewalTTL returns by how much a renewal that is sent now prolongs the lease.
func (t *Tenure) RenewalTTL(now time.Time) time.Duration { return t.renewal.ttlAt(now) }

// RestartRenewals counts the longest hold from now on, for the next holder of the same tenure.
func (t *Tenure) RestartRenewals(now time.Time) {
	book := t.book
	book.renewals.remove(t)
	t.renewal = newRenewal(t.Options, now)
	book.renewals.add(book, t, now)
}
