package lock

import (
	"iter"
	"slices"
	"time"
)

// heldLeases orders the held leases by the time at which they expire. It is guarded by the manager's mutex.
//
// Invariant: the lease of a single-key lock is in the timetable exactly while it is held, and its deadline is no later
// than its loss. So a loss is signalled and logged when it happens, whether or not the holder checks.
//
// An extended lease keeps its position in the timetable until its old deadline is reached. So a lease that is renewed
// repeatedly is reordered only once per TTL.
type heldLeases struct {
	timetable
	byKey byKey
}

// chosenMargin returns the margin of WithLossMargin, or 0. A re-entry has that of the lock which it re-enters.
func (l *Lease) chosenMargin() time.Duration { return l.InRedis().Options.LossMargin }

// UsableTTL returns how long a full lease counts as held: its TTL, less the margin of WithLossMargin.
func (l *Lease) UsableTTL() time.Duration { return l.TTL - l.chosenMargin() }

// untilMargin returns how long the lease still counts as held, unless it is extended.
func (l *Lease) untilMargin(now time.Time) time.Duration {
	return l.ValidUntil.Sub(now) - l.chosenMargin()
}

// lossMargin is how long before ValidUntil a loss is signalled, so that the holder has the signal by ValidUntil, or as
// long before as it has asked for.
func (l *Lease) lossMargin() time.Duration {
	return min(l.TTL/50, 5*time.Millisecond) + l.Options.LossMargin
}

// lossDeadline returns when a held lease must be reported as lost unless it is extended, as an offset: see Table.offset.
func (l *Lease) lossDeadline() time.Duration {
	return l.table.offset(l.ValidUntil.Add(-l.lossMargin()))
}

// beginHold starts to track a lease that has just been granted.
func (l *Lease) beginHold(now time.Time) {
	h := &l.table.heldLeases
	h.add(l, l.lossDeadline(), l.table.offset(now))
	h.byKey.add(l)
}

// endHold stops tracking a lease that is no longer held.
func (l *Lease) endHold() {
	h := &l.table.heldLeases
	h.remove(l)
	h.byKey.remove(l)
	if h.count() <= maxHoldsWithoutIndex {
		h.byKey = nil
	}
	l.table.notifier.HoldEnded(l)
	l.table.wakeShutdown()
	if l.table.Closed() {
		h.stopTimerIfEmpty()
	}
}

// AllHeld yields the held leases. They may end during the iteration.
func (table *Table) AllHeld(yield func(*Lease) bool) {
	whileHeld(slices.AppendSeq(make([]*Lease, 0, table.heldLeases.count()), table.heldLeases.all))(yield)
}

// whileHeld yields the leases, skipping those that are no longer held when the iteration reaches them.
func whileHeld(leases []*Lease) iter.Seq[*Lease] {
	return func(yield func(*Lease) bool) {
		for _, l := range leases {
			if l.state == Held && !yield(l) {
				return
			}
		}
	}
}

// AnyHeld returns one of the held leases, or nil.
func (table *Table) AnyHeld() *Lease {
	for l := range table.heldLeases.all {
		return l
	}
	return nil
}

// HeldCount returns how many locks are held.
func (table *Table) HeldCount() int { return table.heldLeases.count() }

// OldestHeldSince returns when the oldest held lock was acquired. It returns the zero time if that is no longer
// tracked, because the lock is old or very many are held. At least one lock must be held.
func (table *Table) OldestHeldSince() time.Time {
	if len(table.heldLeases.heap.entries) > 0 {
		return time.Time{}
	}
	return table.heldLeases.recent.First.HeldSince()
}

// byKey indexes the held leases by key. Most managers never need it, so it is nil until HeldOn is called, and is
// dropped when few locks are left. It is guarded by the manager's mutex.
//
// Invariant: unless it is nil, it has exactly the held leases, each at the index Lock.byKeyIndex of its key's list.
type byKey map[string][]*Lease

// maxHoldsWithoutIndex is the number of held locks up to which rebuilding byKey is cheaper than maintaining it.
const maxHoldsWithoutIndex = 64

func (index byKey) add(l *Lease) {
	if index != nil {
		l.caller.byKeyIndex = int32(len(index[l.Key]))
		index[l.Key] = append(index[l.Key], l)
	}
}

// remove removes a lease, if it is in the index. Only the members of a reader group are indexed, not the group's lease.
func (index byKey) remove(l *Lease) {
	if index == nil || l.caller == nil {
		return
	}
	list, at := index[l.Key], l.caller.byKeyIndex
	last := len(list) - 1
	switch {
	case int(at) > last || list[at] != l:
	case last == 0:
		delete(index, l.Key)
	default:
		list[at], list[last].caller.byKeyIndex = list[last], at
		index[l.Key] = slices.Delete(list, last, last+1)
	}
}

// HeldOn is like AllHeld for one key. Once the index is built, its cost does not depend on the number of other keys.
func (table *Table) HeldOn(key string) iter.Seq[*Lease] {
	h := &table.heldLeases
	if h.byKey == nil {
		h.byKey = make(byKey, h.count())
		for l := range h.all {
			h.byKey.add(l)
		}
	}
	return whileHeld(slices.Clone(h.byKey[key]))
}

// wakeShutdown wakes a waiting Shutdown if no lock is held.
func (table *Table) wakeShutdown() {
	if w := &table.shutdown; w.changed != nil && table.heldLeases.count() == 0 {
		close(w.changed)
		w.changed = nil
	}
}
