package lock

import "slices"

// A session is one sequential flow of work. It may hold several locks, and it releases none of them while it waits for
// another. Deadlock detection relies on this.
//
// A session has the locks that were acquired with its contexts, from their admission until they end. The cost of its
// methods does not grow with their number, apart from parallel calls of Once. A session is guarded by the manager's mutex.
type session struct {
	manager *Table
	first   *Lock         // the lock whose Context began the session; nil if Session began it
	others  *sessionLocks // nil until a second lock is added
}

// A sessionLocks has all locks of a session except session.first.
type sessionLocks struct {
	waiting   map[*Lock]bool
	held      map[string][]*Lock // by key
	unwatched []*Lock            // locks that began to wait while the session held nothing, in order; some may have ended
}

// add adds a newly requested lock to the session.
func (s *session) add(l *Lock) {
	if s.others == nil {
		s.others = &sessionLocks{waiting: make(map[*Lock]bool), held: make(map[string][]*Lock)}
	}
	s.others.waiting[l] = true
}

// granted records that a lock of the session is held. Others can now wait for the session, so its other waiting locks
// are checked for deadlocks from now on.
func (s *session) granted(l *Lock) {
	others := s.others
	if others == nil {
		return
	}
	if others.waiting[l] {
		delete(others.waiting, l)
		others.held[l.Key] = append(others.held[l.Key], l)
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
	delete(others.waiting, l)
	if len(others.unwatched) > 2*len(others.waiting) {
		others.unwatched = slices.DeleteFunc(others.unwatched, (*Lock).HasEnded)
	}
	held := others.held[l.Key]
	switch i := slices.Index(held, l); {
	case i < 0:
	case len(held) == 1:
		delete(others.held, l.Key)
	default:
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

// blockedOn returns the lock that the session waits for. It returns nil if there is none, or if there are several: such
// a session is not sequential, and may not be blocked.
func (s *session) blockedOn() (wait *Lock) {
	if s.first != nil && s.first.state == Waiting {
		wait = s.first
	}
	if s.others == nil {
		return wait
	}
	for l := range s.others.waiting {
		if s.isLoadingFor(l) {
			continue
		}
		if wait != nil {
			return nil
		}
		wait = l
	}
	return wait
}

// isLoadingFor reports whether l is a call of Once whose key the session holds in another such call. The two run in
// parallel, because a call from within the load is refused. So l is blocked only if that load is.
func (s *session) isLoadingFor(l *Lock) bool {
	isOnce := func(l *Lock) bool { return l.call == CallOnce }
	return isOnce(l) && slices.ContainsFunc(s.heldOn(l.Key), isOnce)
}

// runsBeside reports whether two locks of a session belong to calls of Once of which neither was made within the other.
// Such calls run in parallel, so the wait of one does not keep the other from releasing.
func (l *Lock) runsBeside(other *Lock) bool {
	mine, others := l.callsOfOnce(), other.callsOfOnce()
	return len(mine) > 0 && len(others) > 0 && !slices.Contains(mine, others[0]) && !slices.Contains(others, mine[0])
}

// callsOfOnce returns the running calls of Once to which l belongs, the innermost first. That may be l itself.
func (l *Lock) callsOfOnce() (calls []*Lock) {
	for ; l != nil; l = l.extras().withinOnce {
		if l.call == CallOnce && !l.HasEnded() {
			calls = append(calls, l)
		}
	}
	return calls
}

// holdsAny reports whether the session currently holds a lock.
func (s *session) holdsAny() bool {
	return s.first != nil && s.first.state == Held && !s.first.callerUnlocked || s.others != nil && len(s.others.held) > 0
}

// InSession reports whether the lease's caller is part of a session.
func (l *Lease) InSession() bool { return l.caller != nil && l.caller.session != nil }

// BeganSession reports whether the caller's session began with this lock's own context.
func (l *Lease) BeganSession() bool { return l.InSession() && l.caller.session.first == l.caller }
