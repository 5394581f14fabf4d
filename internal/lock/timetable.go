package lock

import (
	"time"

	"github.com/redislock/redislock/internal/base"
)

// A timetable orders leases by their deadlines, with one timer for all of them. Times are offsets, as of Table.since. A
// lease is in at most one timetable. A timetable is guarded by the manager's mutex.
//
// Invariant: the timer fires at the earliest deadline or sooner, and finding what is due then takes a bounded time.
//
// Most leases are removed long before anything is due. So they are only listed at first, and those that remain move
// into the heap when the timer fires, or when more than maxAtOnce are listed. For the same reason the timer is left
// running, and rarely needs to be set.
type timetable struct {
	recent List
	heap   []entry // the earliest first
	mu     *base.Monitor
	fire   func() // what the timer calls, with the mutex held
	timer  *time.Timer
	isSet  bool
	at     time.Duration // when the timer fires, if it is set
}

// An entry of the heap repeats the deadline, so that sorting need not look at very many leases.
type entry struct {
	at    time.Duration
	lease *Lease
}

// add enters a lease with its deadline.
func (tt *timetable) add(l *Lease, at, now time.Duration) {
	l.deadline = at
	tt.recent.Push(l)
	tt.shorten(maxAtOnce)
	tt.setTimer(at, now)
}

// shorten moves the oldest of the recent leases into the heap, until no more than n are left.
func (tt *timetable) shorten(n int) {
	for tt.recent.Length > n {
		l := tt.recent.First
		tt.recent.Remove(l)
		tt.heap = append(tt.heap, entry{l.deadline, l})
		tt.up(len(tt.heap) - 1)
	}
}

// remove takes a lease out, if it is in the timetable.
func (tt *timetable) remove(l *Lease) {
	i, last := int(l.entryAt), len(tt.heap)-1
	if i > last || tt.heap[i].lease != l {
		tt.recent.Remove(l)
		return
	}
	moved := tt.heap[last]
	tt.heap[last] = entry{}
	tt.heap = tt.heap[:last]
	if i != last {
		tt.heap[i] = moved
		tt.down(i)
		tt.up(int(moved.lease.entryAt))
	}
}

// count returns how many leases are in the timetable.
func (tt *timetable) count() int { return tt.recent.Length + len(tt.heap) }

// all yields the leases in no particular order. None may be added or removed meanwhile.
func (tt *timetable) all(yield func(*Lease) bool) {
	for l := tt.recent.First; l != nil; l = l.Next {
		if !yield(l) {
			return
		}
	}
	for _, e := range tt.heap {
		if !yield(e.lease) {
			return
		}
	}
}

// serve is for fire to call. It calls deal for the leases whose deadline has come, the earliest first,
// and deal removes or postpones each. If more than most are due, the timer fires again at once for the rest.
func (tt *timetable) serve(now time.Duration, most int, deal func(*Lease)) {
	tt.isSet = false
	tt.shorten(0)
	for n := 0; n < most && len(tt.heap) > 0 && tt.heap[0].at <= now; n++ {
		deal(tt.heap[0].lease)
	}
	if len(tt.heap) > 0 {
		tt.setTimer(tt.heap[0].at, now)
	}
}

// postpone gives a later deadline to the lease that is being dealt with.
func (tt *timetable) postpone(l *Lease, at time.Duration) {
	l.deadline, tt.heap[l.entryAt].at = at, at
	tt.down(int(l.entryAt))
}

// setTimer makes the timer fire at the given time or sooner.
func (tt *timetable) setTimer(at, now time.Duration) {
	if tt.isSet && tt.at <= at {
		return
	}
	tt.isSet, tt.at = true, at
	if tt.timer == nil {
		tt.timer = tt.mu.AfterFirst(at-now, tt.fire)
	} else {
		tt.timer.Reset(at - now)
	}
}

// stopUnused stops the timer of an empty timetable, so that it does not keep a closed manager in memory.
func (tt *timetable) stopUnused() {
	if tt.count() == 0 && tt.timer != nil {
		tt.timer.Stop()
		tt.isSet = false
	}
}

func (tt *timetable) put(i int, e entry) {
	tt.heap[i] = e
	e.lease.entryAt = int32(i)
}

func (tt *timetable) up(i int) {
	e := tt.heap[i]
	for i > 0 && e.at < tt.heap[(i-1)/2].at {
		tt.put(i, tt.heap[(i-1)/2])
		i = (i - 1) / 2
	}
	tt.put(i, e)
}

func (tt *timetable) down(i int) {
	e := tt.heap[i]
	for {
		child := 2*i + 1
		if child+1 < len(tt.heap) && tt.heap[child+1].at < tt.heap[child].at {
			child++
		}
		if child >= len(tt.heap) || e.at <= tt.heap[child].at {
			break
		}
		tt.put(i, tt.heap[child])
		i = child
	}
	tt.put(i, e)
}
