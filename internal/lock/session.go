package lock

import (
	"iter"
	"slices"
)

// A session is the locks that were acquired with related contexts, from their admission until they end. Deadlock detection
// follows the waits within a session: see deadlock.go.
//
// The cost of a session's methods does not grow with the number of its locks. It is guarded by the manager's mutex.
type session struct {
	manager  *Table
	explicit bool          // a call of Session began it
	first    *Lock         // the lock whose Context began the session; nil if Session began it
	others   *sessionLocks // nil until a second lock is added
}

// A sessionLocks has all locks of a session except session.first.
type sessionLocks struct {
	waiting   waits
	held      map[string][]*Lock // by key
	unwatched []*Lock            // locks that began to wait while the session held nothing, in order; some may have ended

	// adopted has the locks that were acquired outside any session, while they have a context in this one. They count for
	// deadlock detection. But they may be another goroutine's, so only their own contexts re-enter them (G1).
	adopted map[*Lock]bool
}

func (s *session) ensureOthers() *sessionLocks {
	if s.others == nil {
		s.others = &sessionLocks{held: make(map[string][]*Lock)}
	}
	return s.others
}

func (s *session) add(l *Lock) { s.ensureOthers().waiting.add(l) }

// adopt records that a lock from outside any session has got a context in this one.
func (s *session) adopt(l *Lock) {
	others := s.ensureOthers()
	if others.adopted == nil {
		others.adopted = make(map[*Lock]bool)
	}
	others.adopted[l] = true
}

// disown undoes adopt, if it was called.
func (s *session) disown(l *Lock) {
	if s.others != nil {
		delete(s.others.adopted, l)
	}
}

// granted records that a lock of the session is held. Others can now wait for the session, so its other waiting locks
// are checked for deadlocks from now on.
func (s *session) granted(l *Lock) {
	others := s.others
	if others == nil {
		return
	}
	if others.waiting.remove(l) {
		others.held[l.Key] = append(others.held[l.Key], l)
		l.countLoad(1)
	}
	early := others.unwatched
	others.unwatched = nil
	for _, other := range early {
		if other.state == Waiting {
			other.watchForDeadlock()
		}
	}
}

// remove takes out a lock that has ended, if it is in the session.
func (s *session) remove(l *Lock) {
	others := s.others
	if others == nil {
		return
	}
	s.disown(l)
	others.waiting.remove(l)
	if len(others.unwatched) > 2*others.waiting.total {
		others.unwatched = slices.DeleteFunc(others.unwatched, (*Lock).HasEnded)
	}
	held := others.held[l.Key]
	i := slices.Index(held, l)
	if i < 0 {
		return
	}
	l.countLoad(-1)
	if len(held) == 1 {
		delete(others.held, l.Key)
	} else {
		others.held[l.Key] = slices.Delete(held, i, i+1)
	}
}

// heldOn returns the session's locks that hold a key, except session.first. The caller must not change the result.
func (s *session) heldOn(key string) []*Lock {
	if s.others == nil {
		return nil
	}
	return s.others.held[key]
}

// maxExamined bounds someLocks, as each of very many waits may look at very many locks.
const maxExamined = 100

// someLocks yields up to maxExamined of the session's held locks, beginning with those on key. It may yield a lock twice.
// It is good enough for advice, but not for decisions.
func (s *session) someLocks(key string) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		examined := 0
		stopsAt := func(l *Lock) bool {
			examined++
			return examined > maxExamined || (l != nil && l.isHeldByCaller() && !yield(l))
		}
		if stopsAt(s.first) || s.others == nil || slices.ContainsFunc(s.others.held[key], stopsAt) {
			return
		}
		for l := range s.others.adopted {
			if stopsAt(l) {
				return
			}
		}
		for _, locks := range s.others.held {
			if slices.ContainsFunc(locks, stopsAt) {
				return
			}
		}
	}
}

// soleWait returns the only lock of the session that waits, or nil.
func (s *session) soleWait() *Lock {
	firstWaits := s.first != nil && s.first.state == Waiting
	switch {
	case firstWaits && (s.others == nil || s.others.waiting.total == 0):
		return s.first
	case firstWaits, s.others == nil:
		return nil
	}
	return s.others.waiting.sole()
}

// holdsAny reports whether the session currently holds a lock, or has adopted one.
func (s *session) holdsAny() bool {
	firstHolds := s.first != nil && s.first.isHeldByCaller()
	return firstHolds || (s.others != nil && len(s.others.held)+len(s.others.adopted) > 0)
}

// InSession reports whether the lease's caller is part of a session.
func (l *Lease) InSession() bool { return l.caller != nil && l.caller.session != nil }

// BeganSession reports whether the caller's session began with this lock's own context.
func (l *Lease) BeganSession() bool { return l.InSession() && l.caller.session.first == l.caller }
