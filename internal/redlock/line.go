package redlock

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/quorum"
)

// A line has the callers of this manager that wait for one key. Only the first of them competes with other managers.
//
// Invariant: the backend has a line for as long as somebody here waits for its key, tries for it or holds it, and for
// lock.LineMemory after the key was last found taken.
type line struct {
	lock.Line
	backend *Backend

	lockArg any // the key, as an argument of commands

	trying    int32           // how many calls of TryLock compete
	watched   bool            // the key's events are subscribed to
	voteAt    time.Time       // when the first waiter competes next; zero if that is not set
	wokenFrom time.Time       // what voteAt was before an event brought it forward; zero if none did
	timer     *time.Timer     // runs tick
	contest   *quorum.Contest // what is known of other managers, or nil

	answeredFor uint64 // the Seq of the last waiter that was in the line when a majority answered

	firstCandidate candidate // of the first lease; most lines never have another, so this saves an allocation
}

// lineOf returns the line of a key, a new one if need be.
func (be *Backend) lineOf(key string) *line {
	ln := be.lines[key]
	if ln == nil {
		ln = &line{Line: lock.Line{Key: key}, backend: be, lockArg: key}
		be.lines[key] = ln
	}
	return ln
}

// first returns the first waiter, or nil.
func (ln *line) first() *candidate { return candidateOf(ln.First) }

// wasAnswered records that a majority has answered a vote for the key.
func (ln *line) wasAnswered() {
	if ln.Last != nil {
		ln.answeredFor = ln.Last.Seq
	}
}

// setTimer makes tick run at voteAt.
func (be *Backend) setTimer(ln *line, now time.Time) {
	if ln.timer == nil {
		ln.timer = be.Mu.After(ln.voteAt.Sub(now), func() { be.tick(ln) })
	} else {
		ln.timer.Reset(ln.voteAt.Sub(now))
	}
}

func (ln *line) stopTimer() {
	if ln.timer != nil {
		ln.timer.Stop()
	}
}

// tick lets the first waiter compete when that is due.
func (be *Backend) tick(ln *line) {
	switch now := time.Now(); {
	case be.Closed() || be.lines[ln.Key] != ln:
	case ln.Length == 0:
		ln.voteAt = time.Time{}
		be.dropIfIdle(ln, now)
	case now.Before(ln.voteAt):
		be.setTimer(ln, now)
	case !ln.voteAt.IsZero():
		be.compete(ln, now)
	}
}

// dropIfIdle drops a line that has nothing to do.
func (be *Backend) dropIfIdle(ln *line, now time.Time) {
	if ln.Length > 0 || ln.trying > 0 || ln.Holder != nil || be.lines[ln.Key] != ln {
		return
	}
	if until := ln.Contended.Add(lock.LineMemory); until.After(now) && !be.Closed() {
		ln.voteAt = until
		be.setTimer(ln, now)
		return
	}
	delete(be.lines, ln.Key)
	ln.stopTimer()
	if ln.watched {
		be.unwatch(ln)
	}
}
