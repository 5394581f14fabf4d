package lock

import (
	"errors"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/home"
	"github.com/redislock/redislock/internal/ownvalue"
)

const (
	// maxEvents is how many events wait for the observers.
	maxEvents = 8192

	// maxKept is for how many events room is kept once they were told.
	maxKept = 512

	// maxObserving is how long Close waits for the observers, and minObserving how long in any
	// case, where Redis has taken all the time that Close has.
	maxObserving = time.Second
	minObserving = 50 * time.Millisecond
)

var errObserver = errors.New("an observer blocks, and is left behind")

// An observation tells the observers of a manager. What happens is put into events while the
// manager's mutex is held, so they are in order, and one goroutine at a time takes them out, as
// many as there are: so it wants the mutex seldom, and is seldom woken. It begins with the
// manager, and ends with Close.
type observation struct {
	m         *Book
	observers []Observer
	detach    []func()
	ended     chan struct{} // closed when the goroutine has ended
	abandoned atomic.Bool   // Close does not wait any longer
	woken     chan struct{} // has room for one
	wake      func()        // sends to woken
	untold    atomic.Int64  // how many events the goroutine has taken, and not begun with

	// Guarded by the manager's mutex.

	news   []occurrence // which the goroutine has not taken
	asleep bool         // it waits to be woken
	last   bool         // there will be no more

	// The rest belongs to the goroutine.

	taken  []occurrence
	event  Event
	next   int                             // which observer is to be told of the event
	ids    [256]struct{ value, id string } // of locks that there were events of
	logged bool
}

// An occurrence is an event, but for what takes time to find out.
type occurrence struct {
	event Event
	seq   uint64 // of the lock
	value string // the owner value
}

// StartObserving has the observers told from now on. The manager is complete, and face is what callers have of it.
func (book *Book) StartObserving(face any) {
	if len(book.Opts.Observers) == 0 {
		return
	}
	o := &observation{
		m:         book,
		observers: book.Opts.Observers,
		ended:     make(chan struct{}),
		woken:     make(chan struct{}, 1),
	}
	o.next = len(o.observers)
	o.wake = func() { o.woken <- struct{}{} }
	book.observation = o
	for _, observer := range o.observers {
		if detach := observer.Attach(face); detach != nil {
			o.detach = append(o.detach, detach)
		}
	}
	go o.run()
}

// run tells the observers one after another. One that panics, or ends the goroutine as a
// failing test does, is passed over this once, and a new goroutine goes on.
func (o *observation) run() {
	done := false
	defer func() {
		if done {
			close(o.ended)
			return
		}
		o.complain(recover())
		go o.run()
	}()
	for o.step() {
	}
	for len(o.detach) > 0 {
		f := o.detach[0]
		o.detach = o.detach[1:]
		f()
	}
	done = true
}

// step tells one observer of one event. It reports whether there may be more.
func (o *observation) step() bool {
	if o.abandoned.Load() {
		return false
	}
	if o.next < len(o.observers) {
		o.next++
		o.observers[o.next-1].Observe(o.event)
		return true
	}
	rest := o.untold.Load()
	if rest == 0 {
		o.event = Event{} // which may be the last for long, and has a context
		return o.take()
	}
	next := &o.taken[len(o.taken)-int(rest)]
	o.event, o.next = next.event, 0
	o.event.ID = o.idOf(next)
	*next = occurrence{}
	o.untold.Store(rest - 1)
	return true
}

// take takes all events that there are, or waits for some. It reports whether there are any, and not
// the last was told.
func (o *observation) take() bool {
	for {
		o.m.Mu.Lock()
		if cap(o.taken) > maxKept {
			o.taken = nil
		}
		o.taken, o.news = o.news, o.taken[:0]
		o.untold.Store(int64(len(o.taken)))
		o.asleep = len(o.taken) == 0 && !o.last
		asleep := o.asleep
		o.m.Mu.Unlock()
		if !asleep {
			return len(o.taken) > 0
		}
		<-o.woken
		runtime.Gosched() // others who can run may have more to tell: the more at a time, the less each costs
	}
}

// idOf returns the id of a lock. What is told of one follows soon on what was told before.
func (o *observation) idOf(e *occurrence) string {
	known := &o.ids[e.seq%uint64(len(o.ids))]
	if known.value != e.value || known.id == "" {
		known.value, known.id = e.value, ownvalue.ID(e.value)
	}
	return known.id
}

// add has the observers told of an event, unless too many wait. The caller holds the manager's mutex.
func (o *observation) add(e occurrence) bool {
	if len(o.news)+int(o.untold.Load()) >= maxEvents {
		return false
	}
	o.news = append(o.news, e)
	o.rouse()
	return true
}

// rouse has the goroutine woken once the manager's mutex is free.
func (o *observation) rouse() {
	if o.asleep {
		o.asleep = false
		o.m.Mu.Later(o.wake)
	}
}

// complain logs the first panic.
func (o *observation) complain(reason any) {
	if reason == nil || o.logged {
		return
	}
	o.logged = true
	o.m.Log.Error("redislock: an observer panics, this is not logged again", "panic", reason, "stack", string(debug.Stack()))
}

// endObserving returns when all was told, and err, or that it was not in time. Close began at
// the given time.
func (book *Book) endObserving(began time.Time, err error) error {
	book.Mu.Lock()
	o := book.observation
	if o == nil {
		book.Mu.Unlock()
		return err
	}
	book.observation, o.last = nil, true
	o.rouse()
	book.Exit()
	timer := time.NewTimer(max(minObserving, min(maxObserving, home.CloseWithin-time.Since(began))))
	defer timer.Stop()
	select {
	case <-o.ended:
		return err
	case <-timer.C:
	}
	o.abandoned.Store(true)
	if err != nil {
		return fault.Causes(err, errObserver)
	}
	return errObserver
}
