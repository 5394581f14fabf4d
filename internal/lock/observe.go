package lock

import (
	"errors"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/ownvalue"
)

const (
	// maxEvents is how many events may wait for the observers.
	maxEvents = 8192

	// maxReusedBuffer is the capacity, in events, of the largest buffer that is reused after delivery.
	maxReusedBuffer = 512

	// maxFlushTime and minFlushTime bound how long Close waits for the observers or the log. They get minFlushTime even
	// if Redis has used up Close's whole timeout.
	maxFlushTime = time.Second
	minFlushTime = 40 * time.Millisecond
)

var errObserverBlocked = errors.New("an observer is blocked and was abandoned")

// An eventQueue delivers events to the observers of a manager. Events are appended to pending under the manager's
// mutex, so they are in order. A single goroutine takes all pending events at once, so it rarely needs the mutex and is
// rarely woken. The goroutine starts with the first event, and ends when the manager rests or is closed.
type eventQueue struct {
	table       *Table
	observers   []Observer
	detach      []func()
	ended       chan struct{} // closed when the goroutine has ended
	abandoned   atomic.Bool   // Close has stopped waiting for the observers
	woken       chan bool     // wakes the delivering goroutine, which ends if it receives false; capacity 1
	wake        func()        // sends true to woken
	undelivered atomic.Int64  // how many events the goroutine has taken but not begun to deliver

	// Guarded by the manager's mutex.

	pending []pendingEvent // the events that the goroutine has not taken yet
	asleep  bool           // the goroutine waits to be woken
	stopped bool           // there is no goroutine
	closed  bool           // there will be no more events

	// Only the delivering goroutine uses the fields below.

	taken       []pendingEvent
	event       Event
	next        int                             // index of the observer that gets the current event next
	ids         [256]struct{ value, id string } // cached ids of the locks in recent events
	panicLogged bool
}

// A pendingEvent is an event without its ID, which is expensive to compute.
type pendingEvent struct {
	event Event
	seq   uint64 // the lock's sequence number
	value string // the owner value
}

// StartObserving starts to deliver events. The manager must be fully initialized; public is its public wrapper.
func (table *Table) StartObserving(public any) {
	if len(table.Opts.Observers) == 0 {
		return
	}
	q := &eventQueue{
		table:     table,
		observers: table.Opts.Observers,
		ended:     make(chan struct{}),
		woken:     make(chan bool, 1),
		stopped:   true,
	}
	q.next = len(q.observers)
	q.wake = func() { q.woken <- true }
	table.eventQueue = q
	for _, observer := range q.observers {
		if detach := observer.Attach(public); detach != nil {
			q.detach = append(q.detach, detach)
		}
	}
}

// run calls the observers one after another. If one panics, or ends the goroutine as a failing test does, it is skipped
// for this event and a new goroutine takes over.
func (q *eventQueue) run() {
	returned := false
	defer func() {
		if !returned {
			q.logPanic(recover())
			go q.run()
		}
	}()
	for !q.abandoned.Load() {
		if q.step() {
			continue
		}
		more, closed := q.take()
		if closed {
			break
		}
		if !more {
			returned = true
			return
		}
	}
	for len(q.detach) > 0 {
		f := q.detach[0]
		q.detach = q.detach[1:]
		f()
	}
	returned = true
	close(q.ended)
}

// step delivers one event to one observer. It reports false if no event that was taken is left.
func (q *eventQueue) step() bool {
	if q.next < len(q.observers) {
		q.next++
		q.observers[q.next-1].Observe(q.event)
		return true
	}
	remaining := q.undelivered.Load()
	if remaining == 0 {
		q.event = Event{} // do not keep the event's context alive
		return false
	}
	next := &q.taken[len(q.taken)-int(remaining)]
	q.event, q.next = next.event, 0
	q.event.ID = q.idOf(next)
	*next = pendingEvent{}
	q.undelivered.Store(remaining - 1)
	return true
}

// take moves all pending events to taken, and waits for some if there are none. There are no more if the manager rests,
// or the queue is closed and empty.
func (q *eventQueue) take() (more, closed bool) {
	for {
		q.table.Mu.Lock()
		if cap(q.taken) > maxReusedBuffer {
			q.taken = nil
		}
		q.taken, q.pending = q.pending, q.taken[:0]
		q.undelivered.Store(int64(len(q.taken)))
		q.asleep = len(q.taken) == 0 && !q.closed
		asleep := q.asleep
		q.table.Mu.Unlock()
		if !asleep {
			return len(q.taken) > 0, len(q.taken) == 0
		}
		if !<-q.woken {
			return false, false
		}
		runtime.Gosched() // other goroutines may add events, and larger batches cost less per event
	}
}

// idOf returns the id of a lock. It caches ids, because the events of one lock come close together.
func (q *eventQueue) idOf(e *pendingEvent) string {
	known := &q.ids[e.seq%uint64(len(q.ids))]
	if known.value != e.value || known.id == "" {
		known.value, known.id = e.value, ownvalue.ID(e.value)
	}
	return known.id
}

// add queues an event unless too many are pending, and reports whether it did.
func (q *eventQueue) add(e pendingEvent) bool {
	q.table.Mu.AssertHeld()
	if len(q.pending)+int(q.undelivered.Load()) >= maxEvents {
		return false
	}
	q.pending = append(q.pending, e)
	q.wakeLater()
	return true
}

// wakeLater wakes the delivering goroutine once the manager's mutex is released, or starts one.
func (q *eventQueue) wakeLater() {
	switch {
	case q.asleep:
		q.asleep = false
		q.table.Mu.Later(q.wake)
	case q.stopped:
		q.stopped = false
		go q.run()
	}
}

// isDelivering reports whether the goroutine is at work. The queue may be nil.
func (q *eventQueue) isDelivering() bool { return q != nil && !q.asleep && !q.stopped }

// rest ends the goroutine if it is asleep. The queue may be nil.
func (q *eventQueue) rest() {
	if q != nil && q.asleep {
		q.asleep, q.stopped = false, true
		q.table.Mu.Later(func() { q.woken <- false })
	}
}

// logPanic logs the first panic of an observer.
func (q *eventQueue) logPanic(reason any) {
	if reason == nil || q.panicLogged {
		return
	}
	q.panicLogged = true
	q.table.Log.Error("redislock: an observer panics, this is not logged again", "panic", reason, "stack", string(debug.Stack()))
}

// endObserving waits until all events are delivered and returns err. After a timeout, it adds errObserverBlocked to err.
// began is when Close began.
func (table *Table) endObserving(began time.Time, err error) error {
	table.Mu.Lock()
	q := table.eventQueue
	if q == nil {
		table.Mu.Unlock()
		return err
	}
	table.eventQueue, q.closed = nil, true
	q.wakeLater()
	table.Mu.UnlockAndRun()
	timer := time.NewTimer(flushTimeout(began))
	defer timer.Stop()
	select {
	case <-q.ended:
		return err
	case <-timer.C:
	}
	q.abandoned.Store(true)
	if err != nil {
		return errs.Causes(err, errObserverBlocked)
	}
	return errObserverBlocked
}
