package lock

import "time"

// A timetable orders leases by their deadlines, with one timer for all of them. Times are offsets: see Table.offset. A
// lease is in at most one timetable. A timetable is guarded by the manager's mutex.
//
// Invariant: the timer fires at the earliest deadline or sooner, and finding the due leases then takes a bounded time.
//
// Most leases are removed long before their deadline. So new leases go into an unsorted list, and move into the heap
// when the timer fires or the list exceeds maxChunk.
type timetable struct {
	recent List
	heap   timerHeap
}

func (tt *timetable) add(l *Lease, at, now time.Duration) {
	l.deadline = at
	tt.recent.Push(l)
	tt.moveToHeap(maxChunk)
	tt.heap.setTimer(at, now)
}

// moveToHeap moves the oldest of the recent leases into the heap, until no more than n are left.
func (tt *timetable) moveToHeap(n int) {
	for tt.recent.Length > n {
		l := tt.recent.First
		tt.recent.Remove(l)
		tt.heap.push(l, l.deadline)
	}
}

// remove takes a lease out, if it is in the timetable.
func (tt *timetable) remove(l *Lease) {
	tt.recent.Remove(l)
	tt.heap.remove(l)
}

func (tt *timetable) count() int { return tt.recent.Length + len(tt.heap.entries) }

// all yields the leases in no particular order. None may be added or removed meanwhile.
func (tt *timetable) all(yield func(*Lease) bool) {
	for l := tt.recent.First; l != nil; l = l.Next {
		if !yield(l) {
			return
		}
	}
	for _, e := range tt.heap.entries {
		if !yield(e.lease) {
			return
		}
	}
}

// handleDue is called when the timer has fired. It calls handle for the leases whose deadline has come, the earliest first.
// handle must remove or postpone the lease. If more than limit are due, the timer fires again at once for the rest.
func (tt *timetable) handleDue(now time.Duration, limit int, handle func(*Lease)) {
	tt.moveToHeap(0)
	for n := 0; n < limit && len(tt.heap.entries) > 0 && tt.heap.entries[0].at <= now; n++ {
		handle(tt.heap.entries[0].lease)
	}
	tt.heap.rearm(now)
}

// postpone gives a later deadline to the lease that handleDue is handling.
func (tt *timetable) postpone(l *Lease, at time.Duration) {
	l.deadline = at
	tt.heap.place(int(l.heapIndex[deadlineHeap]), entry{at, l})
}

func (tt *timetable) stopTimerIfEmpty() {
	if tt.count() == 0 {
		tt.heap.stop()
	}
}
