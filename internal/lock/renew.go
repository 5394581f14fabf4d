package lock

import (
	"container/heap"
	"errors"
	"time"

	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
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
	if o.MaxHold <= protocol.MaxTTL {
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

// renewShare is how often a lease is renewed: this many times in a TTL.
const renewShare = 3

// maxRenewals bounds how often it is tried.
const maxRenewals = 30

// add schedules the next renewal.
func (r *renewals) add(m *Manager, l *Lock, now time.Time) {
	if m.closed || m.ended != nil || l.heapAt >= 0 {
		return
	}
	// Less than a TTL is left of a lease that was granted late or not renewed in
	// time.
	ttl := l.renewal.ttl
	l.renewal.at = m.since(now) + max(min(ttl, l.validUntil.Sub(now))/renewShare, ttl/maxRenewals)
	heap.Push(&r.due, l)
	if l.heapAt == 0 {
		r.setTimer(m, now)
	}
}

func (r *renewals) remove(l *Lock) {
	if l.heapAt >= 0 {
		heap.Remove(&r.due, int(l.heapAt))
	}
}

func (r *renewals) setTimer(m *Manager, now time.Time) {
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
func (m *Manager) renew() {
	m.mu.Lock()
	defer m.exit()
	if m.closed {
		return
	}
	now := time.Now()
	for n := 0; n < pipeline.MaxBatch && len(m.renewals.due) > 0; n++ { // the rest at once, after others
		l := m.renewals.due[0]
		if l.renewal.at-m.since(now) > l.renewal.ttl/20 {
			break
		}
		heap.Remove(&m.renewals.due, 0)
		l.checkLease(now)
		if l.state != held {
			continue
		}
		m.keeper.extend(&op{kind: opExtend, lock: l, copies: &copies{n: 1}})
	}
	m.renewals.setTimer(m, now)
}

// renewed schedules the next renewal once one has been answered or given up.
func (r *renewals) renewed(m *Manager, l *Lock, now time.Time) {
	if l.state != held || !l.options.Renew {
		return
	}
	end := l.renewal.end
	l.renewal.capped = !end.IsZero() && !l.validUntil.Before(end.Add(-m.drift(l.renewal.ttl)-time.Millisecond))
	if !l.renewal.capped {
		r.add(m, l, now)
	}
}

// renewalHeap is a heap.Interface, the earliest first.
type renewalHeap []*Lock

func (h renewalHeap) Len() int           { return len(h) }
func (h renewalHeap) Less(i, j int) bool { return h[i].renewal.at < h[j].renewal.at }
func (h renewalHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapAt, h[j].heapAt = int32(i), int32(j)
}

func (h *renewalHeap) Push(x any) {
	l := x.(*Lock)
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

var opExtend kind = &extensions{} // extend.lua

type extensions struct{}

func (*extensions) room(o *op) int {
	if o.lock.isShared() {
		return 14
	}
	return 8
}

func (*extensions) command(o *op, args []any, _ any, have *protocol.Loaded) []any {
	l, ln := o.lock, o.lock.line
	if o.answer == nil {
		o.ttl = l.renewal.ttlAt(o.sent)
	}
	x := protocol.Extend{Key: ln.lockArg, Value: l.valueArg, TTL: o.ttl, Kind: l.kind()}
	if l.isShared() {
		x.Keys = ln.scriptKeys()
	}
	return x.Append(args, have)
}

func (*extensions) tryAgain(_ *Manager, o *op, _ error, now time.Time) bool {
	l := o.lock
	return l.state == held && now.Before(l.validUntil) &&
		(o.answer == nil || o.attempts < maxAttempts || o.failure.Refused()) && o.isNeeded()
}

func (*extensions) complete(m *Manager, o *op, _ *shard, err error, now time.Time) {
	m.extended(o, err, now)
}

// extended takes in the answer of extend.lua.
func (m *Manager) extended(o *op, err error, now time.Time) {
	if !o.copies.settledBy(err != nil) {
		return // another copy has been answered, or may be
	}
	var lease int64
	if err == nil {
		var ok bool
		if lease, ok = protocol.AsInt(o.cmd.Val()); !ok {
			err = errors.New("unexpected reply to extend")
		}
	}
	m.extensionEnded(o, o.sent, lease, err, now)
}

// extensionEnded tells the outcome of an extension to whoever waits for it. lease
// is what was left of the lease, or more, at some moment after sent, in ms;
// negative: the lock has another holder.
func (m *Manager) extensionEnded(o *op, sent time.Time, lease int64, err error, now time.Time) {
	l := o.lock
	asker := l.asker(o)
	m.reportExtension(asker, lease, err, now)
	switch {
	case err != nil:
		m.warn("extension failed", "key", l.key, "owner", ownvalue.ID(l.value), "error", err)
	case lease < 0 && l.isVoid(sent):
		err = errConverted
	case lease < 0:
		if l.state == held {
			m.lose(l, errTakenAway)
		}
	case l.state == held:
		d := time.Duration(min(lease, protocol.MaxTTL.Milliseconds())) * time.Millisecond
		validUntil := sent.Add(d - m.drift(d))
		if o.answer == nil && !l.renewal.end.IsZero() && validUntil.After(l.renewal.end) {
			validUntil = l.renewal.end // Redis may be late with a renewal, we are not
		}
		l.prolonged(asker, validUntil)
		m.present(l, now)
		l.checkLease(now)
	}
	if asker.state == waiting {
		m.entered(asker, err, now)
		return
	}
	if asker.state != held {
		err = asker.notHeld() // whatever became of the request: others may have found it lost
	}
	if o.answer == nil {
		m.renewals.renewed(m, l, now)
	} else {
		o.answer <- err
	}
}
