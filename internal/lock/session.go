package lock

import "slices"

// A session is one sequential flow of work. It may hold several locks, and it releases none of them while it waits for
// another. Deadlock detection relies on this.
//
// Its locks are those that were acquired with its contexts, from their admission until they end. No operation takes
// longer if there are very many. A session is guarded by the manager's mutex.
type session struct {
	manager *Table
	first   *Lock         // the lock whose Context began the session; nil if Session began it
	others  *sessionLocks // nil while there were none
}

// A sessionLocks has the locks of a session, but for the first.
type sessionLocks struct {
	waiting   map[*Lock]bool
	held      map[string][]*Lock // by key
	unwatched []*Lock            // those that began to wait while the session held nothing, in order; some may have ended
}

// add adds a newly requested lock to the session.
func (s *session) add(l *Lock) {
	if s.others == nil {
		s.others = &sessionLocks{waiting: make(map[*Lock]bool), held: make(map[string][]*Lock)}
	}
	s.others.waiting[l] = true
}

// granted records that a lock is held. While the session held nothing, nobody could be waiting for it; so its other
// waits are watched for deadlocks from now on.
func (s *session) granted(l *Lock) {
	r := s.others
	if r == nil {
		return
	}
	if r.waiting[l] {
		delete(r.waiting, l)
		r.held[l.Key] = append(r.held[l.Key], l)
	}
	early := r.unwatched
	r.unwatched = nil
	for _, other := range early {
		if other.state == Waiting {
			other.watchForDeadlock()
		}
	}
}

// remove takes out a lock that has ended, if it is in the session.
func (s *session) remove(l *Lock) {
	r := s.others
	if r == nil {
		return
	}
	delete(r.waiting, l)
	if len(r.unwatched) > 2*len(r.waiting) {
		r.unwatched = slices.DeleteFunc(r.unwatched, (*Lock).HasEnded)
	}
	held := r.held[l.Key]
	switch i := slices.Index(held, l); {
	case i < 0:
	case len(held) == 1:
		delete(r.held, l.Key)
	default:
		r.held[l.Key] = slices.Delete(held, i, i+1)
	}
}

// heldOn returns the session's locks that hold a key, but for the first. The caller must not change the result.
func (s *session) heldOn(key string) []*Lock {
	if s.others == nil {
		return nil
	}
	return s.others.held[key]
}

// blockedOn returns the lock that the session waits for. It is nil if it waits for none, or for
// several at once: then it is no single flow, and may have more to do.
func (s *session) blockedOn() (wait *Lock) {
	if s.first != nil && s.first.state == Waiting {
		wait = s.first
	}
	if s.others == nil {
		return wait
	}
	for l := range s.others.waiting {
		if wait != nil {
			return nil
		}
		wait = l
	}
	return wait
}

// holdsAny reports whether the session has a lock at present.
func (s *session) holdsAny() bool {
	return s.first != nil && s.first.state == Held && !s.first.callerUnlocked || s.others != nil && len(s.others.held) > 0
}

// InSession reports whether the lease's caller is part of a session.
func (l *Lease) InSession() bool { return l.caller != nil && l.caller.session != nil }

// BeganSession reports whether the caller's session began with this lock's own context.
func (l *Lease) BeganSession() bool { return l.InSession() && l.caller.session.first == l.caller }
