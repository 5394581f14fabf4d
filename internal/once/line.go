package once

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// Lines has the lines of one manager.
type Lines struct {
	table     *lock.Table
	heldError func(key string) error

	// clock counts the events of all lines. A caller reads it before it looks, when its line may not exist yet.
	clock atomic.Uint64

	mu        sync.Mutex // guards the rest, and the lines. It is never held together with the manager's mutex
	byKey     map[string]*line
	lastValue uint64 // the clock when a line last had news of a value
}

// New returns the lines of a manager. heldError builds the public error for a key that is taken.
func New(table *lock.Table, heldError func(key string) error) *Lines {
	return &Lines{table: table, heldError: heldError}
}

// A line is the callers that wait for one key.
type line struct {
	key         string
	valueBefore uint64        // lastValue when the line began. That value may have been this key's, in an earlier line
	turn        chan struct{} // has a value while no caller has the turn

	callers int
	news    news
}

// news is what the callers of a line go by. A caller works on a copy, and waits only for the events that concern it.
type news struct {
	loaded event // load has returned a value, and may have stored it
	found  event // get has found a value in a caller's turn
	gaveUp event // a turn has ended without a value, and without an error for the others
	failed event // a turn has ended with err, which concerns all
	err    error

	request *request // the latest, or nil
}

// An event is something that happens again and again.
type event struct {
	at   uint64        // the clock when it last happened; 0: never
	next chan struct{} // closed when it next happens
}

func (e *event) happen(now uint64) {
	close(e.next)
	*e = event{at: now, next: make(chan struct{})}
}

// A request is one caller's request for the key, until the key is released.
type request struct {
	began time.Time
	lock  atomic.Pointer[lock.Lock] // nil at first
	ended chan struct{}
}

// hasEnded reports whether r has ended, or is nil.
func (r *request) hasEnded() bool {
	if r == nil {
		return true
	}
	select {
	case <-r.ended:
		return true
	default:
		return false
	}
}

// join adds a caller to the key's line. It also returns the clock.
func (ls *Lines) join(key string) (ln *line, now uint64) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ln = ls.byKey[key]; ln == nil {
		ln = &line{key: key, valueBefore: ls.lastValue, turn: make(chan struct{}, 1)}
		ln.turn <- struct{}{}
		for _, e := range []*event{&ln.news.loaded, &ln.news.found, &ln.news.gaveUp, &ln.news.failed} {
			e.next = make(chan struct{})
		}
		if ls.byKey == nil {
			ls.byKey = make(map[string]*line)
		}
		ls.byKey[key] = ln
	}
	ln.callers++
	return ln, ls.clock.Load()
}

// leave removes a caller from its line.
func (ls *Lines) leave(ln *line) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ln.callers--; ln.callers == 0 {
		delete(ls.byKey, ln.key)
	}
	if len(ls.byKey) == 0 {
		ls.byKey = nil // a map keeps the memory of a burst
	}
}

func (ls *Lines) newsOf(ln *line) news {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ln.news
}

// announceValue tells the line that get has found a value, or else that load has returned one.
func (ls *Lines) announceValue(ln *line, found bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.lastValue = ls.clock.Add(1)
	if found {
		ln.news.found.happen(ls.lastValue)
	} else {
		ln.news.loaded.happen(ls.lastValue)
	}
}

// announceFailure tells the line that a turn has ended without a value. err is the error for the waiters, or nil.
func (ls *Lines) announceFailure(ln *line, err error) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if now := ls.clock.Add(1); err == nil {
		ln.news.gaveUp.happen(now)
	} else {
		ln.news.err = err
		ln.news.failed.happen(now)
	}
}

// beginRequest records that the caller with the turn requests the key.
func (ls *Lines) beginRequest(ln *line) *request {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ln.news.request = &request{began: time.Now(), ended: make(chan struct{})}
	return ln.news.request
}
