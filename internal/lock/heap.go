package lock

import (
	"time"

	"github.com/redislock/redislock/internal/base"
)

// A timerHeap orders leases by time, the earliest first, and has one timer for all of them. Times are offsets: see
// Table.offset. A timerHeap is guarded by the manager's mutex.
//
// The timer keeps running when a lease is removed, so it rarely needs to be set, and may fire while nothing is due.
//
// container/heap passes entries as interface values, which would cost an allocation for each push and removal.
type timerHeap struct {
	entries []entry
	kind    heapKind
	origin  time.Time // of the offsets
	timer   base.Timer
}

// init prepares an empty heap, whose timer calls fire with the mutex held.
func (h *timerHeap) init(kind heapKind, mu *base.Monitor, origin time.Time, fire func()) {
	h.kind, h.origin = kind, origin
	h.timer.InitFirst(mu, fire)
}

// A heapKind selects an element of Lease.heapIndex. A lease can be in one heap of each kind.
type heapKind uint8

const (
	deadlineHeap heapKind = iota // the heap of a timetable
	renewalHeap
	heapKinds
)

// An entry keeps the time next to the lease, so that comparisons do not dereference the leases.
type entry struct {
	at    time.Duration
	lease *Lease
}

func (h *timerHeap) contains(l *Lease) bool {
	i := int(l.heapIndex[h.kind])
	return i < len(h.entries) && h.entries[i].lease == l
}

// timeOf returns the time of a lease, and whether the lease is in the heap.
func (h *timerHeap) timeOf(l *Lease) (at time.Duration, ok bool) {
	if !h.contains(l) {
		return 0, false
	}
	return h.entries[l.heapIndex[h.kind]].at, true
}

// push adds a lease. It does not set the timer.
func (h *timerHeap) push(l *Lease, at time.Duration) {
	h.entries = append(h.entries, entry{})
	h.place(len(h.entries)-1, entry{at, l})
}

// remove takes a lease out, if it is in the heap.
func (h *timerHeap) remove(l *Lease) {
	if !h.contains(l) {
		return
	}
	last := len(h.entries) - 1
	moved := h.entries[last]
	h.entries[last] = entry{}
	h.entries = h.entries[:last]
	if moved.lease != l {
		h.place(int(l.heapIndex[h.kind]), moved)
	}
}

// place overwrites the entry at index i with e, and moves e up or down to restore the heap's order.
func (h *timerHeap) place(i int, e entry) {
	for ; i > 0 && e.at < h.entries[(i-1)/2].at; i = (i - 1) / 2 {
		h.put(i, h.entries[(i-1)/2])
	}
	for child := 2*i + 1; child < len(h.entries); i, child = child, 2*child+1 {
		if child+1 < len(h.entries) && h.entries[child+1].at < h.entries[child].at {
			child++
		}
		if e.at <= h.entries[child].at {
			break
		}
		h.put(i, h.entries[child])
	}
	h.put(i, e)
}

func (h *timerHeap) put(i int, e entry) {
	h.entries[i] = e
	e.lease.heapIndex[h.kind] = int32(i)
}

// setTimer makes the timer fire at the given time or sooner.
func (h *timerHeap) setTimer(at, now time.Duration) {
	h.timer.ArmBy(h.origin.Add(at), h.origin.Add(now))
}

// rearm makes the timer fire for the earliest entry, if there is one.
func (h *timerHeap) rearm(now time.Duration) {
	if len(h.entries) > 0 {
		h.setTimer(h.entries[0].at, now)
	}
}

// stop empties the heap and stops the timer, which would keep a closed manager in memory.
func (h *timerHeap) stop() {
	h.entries = nil
	h.timer.Stop()
}
