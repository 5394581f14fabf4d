package lock

import (
	"context"
	"slices"
	"time"
)

// A session is one sequential flow of work. It may hold several locks, and it releases none of them while it waits for
// another. Deadlock detection relies on this.
//
// Its locks are those that were acquired with its contexts. Ended locks are dropped as new ones are added. A session is
// guarded by the manager's mutex.
type session struct {
	manager *Book
	first   *Lock // the lock whose Context began the session; nil if Session began it
	others  []*Lock
}

// Session returns a context for one flow of work that may hold several locks: a request that is served, say.
func (book *Book) Session(ctx context.Context) context.Context {
	h := &holding{outer: holdingOf(ctx), begins: true}
	h.own.manager = book
	h.session = &h.own
	return context.WithValue(ctx, contextKey{}, h)
}

// sessionIn returns this manager's session that the context of h belongs to, or nil.
func (book *Book) sessionIn(h *holding) *session {
	for ; h != nil; h = h.outer {
		if h.session.manager == book {
			return h.session
		}
	}
	return nil
}

// add adds a newly requested lock to the session.
func (s *session) add(l *Lock) {
	if len(s.others) == cap(s.others) {
		s.others = slices.DeleteFunc(s.others, (*Lock).HasEnded)
	}
	s.others = append(s.others, l)
}

// locks yields the locks that the session holds or waits for.
func (s *session) locks(yield func(*Lock) bool) {
	if s.first != nil && !s.first.HasEnded() && !yield(s.first) {
		return
	}
	for _, l := range s.others {
		if !l.HasEnded() && !yield(l) {
			return
		}
	}
}

// blocked returns the lock that the session waits for. It is nil if it waits for none, or for
// several at once: then it is no single flow, and may have more to do.
func (s *session) blocked() (wait *Lock) {
	for l := range s.locks {
		if l.state == Waiting && wait != nil {
			return nil
		}
		if l.state == Waiting {
			wait = l
		}
	}
	return wait
}

// holds reports whether the session has a lock at present.
func (s *session) holds() bool {
	for l := range s.locks {
		if l.state == Held {
			return true
		}
	}
	return false
}

// suspect schedules deadlock checks for as long as the lock waits. The caller holds the mutex.
func (l *Lock) suspect() {
	book := l.book
	if book.Opts.Deadlock == 0 || l.Try || l.suspected || l.session == nil || !l.session.holds() {
		return
	}
	l.suspected = true
	wait := book.Opts.Deadlock
	var timer *time.Timer
	timer = time.AfterFunc(wait, func() {
		book.Mu.Lock()
		defer book.Exit()
		if l.state != Waiting || book.Closed {
			return
		}
		book.witness.Chase(&l.Tenure)
		wait *= 2
		timer.Reset(wait)
	})
	l.untilServed(func() { timer.Stop() })
}

// suspectOthers calls suspect for the locks that the session still waits for, now that it holds l. While the session
// held nothing, nobody could be waiting for it.
func (l *Lock) suspectOthers() {
	for other := range l.session.locks {
		if other.state == Waiting {
			other.suspect()
		}
	}
}

// InSession reports whether the tenure's caller is part of a session.
func (t *Tenure) InSession() bool { return t.caller != nil && t.caller.session != nil }

// BeganSession reports whether the caller's session began with this lock's own context.
func (t *Tenure) BeganSession() bool { return t.InSession() && t.caller.session.first == t.caller }

// BlockedOn returns the one tenure that the caller's session waits for, or nil. A re-entry does not count: it has the
// key already, and waits only for Redis to extend the lease.
func (t *Tenure) BlockedOn() *Tenure {
	if t.InSession() {
		if wait := t.caller.session.blocked(); wait != nil && !wait.IsGuest() {
			return &wait.Tenure
		}
	}
	return nil
}

// BreakDeadlock abandons the waiter that has to give way in a deadlock.
func (t *Tenure) BreakDeadlock(reason error) {
	t.caller.tally.Deadlocks++
	t.Abandon(reason)
}
