package lock

import (
	"iter"
	"slices"
	"time"
)

// holds tracks the held leases by when their loss is due. It is guarded by the manager's mutex.
//
// Invariant: a caller's lease on one key is in the timetable exactly while it is held, and its deadline is its loss or
// sooner. So a loss is signalled and logged when it happens, whether or not anybody checks.
//
// An extension leaves a lease in place until its old deadline comes up. So a lease that is renewed again and again
// costs one move per TTL.
type holds struct {
	timetable
	byKey byKey
}

// lossMargin is how long before ValidUntil the loss is signalled, so that the
// signal is there by then.
func lossMargin(ttl time.Duration) time.Duration { return min(ttl/50, 5*time.Millisecond) }

// lossDue returns when the loss of a held lease is due, as it stands now.
func (l *Lease) lossDue() time.Duration {
	return l.table.offset(l.ValidUntil.Add(-lossMargin(l.TTL)))
}

// beginHold starts to track a lease that has just been granted.
func (l *Lease) beginHold(now time.Time) {
	h := &l.table.holds
	h.add(l, l.lossDue(), l.table.offset(now))
	h.byKey.add(l)
}

// endHold stops tracking a lease that is no longer held.
func (l *Lease) endHold() {
	h := &l.table.holds
	h.remove(l)
	h.byKey.remove(l)
	if h.count() <= fewHolds {
		h.byKey = nil
	}
	l.table.notifier.HoldEnded(l)
	l.table.wakeShutdown()
	if l.table.Closed() {
		h.stopUnused()
	}
}

// AllHeld yields the held leases. They may end during the iteration.
func (table *Table) AllHeld(yield func(*Lease) bool) {
	whileHeld(slices.AppendSeq(make([]*Lease, 0, table.holds.count()), table.holds.all))(yield)
}

// whileHeld yields those of the leases that are still held when their turn comes.
func whileHeld(leases []*Lease) iter.Seq[*Lease] {
	return func(yield func(*Lease) bool) {
		for _, l := range leases {
			if l.state == Held && !yield(l) {
				return
			}
		}
	}
}

// HeldCount returns how many locks are held.
func (table *Table) HeldCount() int { return table.holds.count() }

// OldestHeldSince returns when the oldest held lock was acquired, or the zero time if that was long ago or very many
// locks ago. At least one lock must be held.
func (table *Table) OldestHeldSince() time.Time {
	if len(table.holds.heap.entries) > 0 {
		return time.Time{}
	}
	return table.holds.recent.First.HeldSince()
}

// byKey finds the held leases of a key. Most managers never ask, so it is nil until HeldOn is called, and again once
// few locks are left. It is guarded by the manager's mutex.
//
// Invariant: unless it is nil, it has exactly the leases of holds, each at the index Lock.keyAt of its key's list.
type byKey map[string][]*Lease

// fewHolds is how many locks are cheaper to index again than to keep track of.
const fewHolds = 64

func (index byKey) add(l *Lease) {
	if index != nil {
		l.caller.keyAt = int32(len(index[l.Key]))
		index[l.Key] = append(index[l.Key], l)
	}
}

// remove takes a lease out, if it is in the index. A group of readers never is, only its members are.
func (index byKey) remove(l *Lease) {
	if index == nil || l.caller == nil {
		return
	}
	list, at := index[l.Key], l.caller.keyAt
	last := len(list) - 1
	switch {
	case int(at) > last || list[at] != l:
	case last == 0:
		delete(index, l.Key)
	default:
		list[at], list[last].caller.keyAt = list[last], at
		index[l.Key] = slices.Delete(list, last, last+1)
	}
}

// HeldOn is like AllHeld for one key. Apart from the call that builds the index, it takes no longer if very many other
// keys are held.
func (table *Table) HeldOn(key string) iter.Seq[*Lease] {
	h := &table.holds
	if h.byKey == nil {
		h.byKey = make(byKey, h.count())
		for l := range h.all {
			h.byKey.add(l)
		}
	}
	return whileHeld(slices.Clone(h.byKey[key]))
}

// wakeShutdown makes Shutdown look again, if it waits and no lock is held.
func (table *Table) wakeShutdown() {
	if w := &table.shutdown; w.changed != nil && table.holds.count() == 0 {
		close(w.changed)
		w.changed = nil
	}
}
