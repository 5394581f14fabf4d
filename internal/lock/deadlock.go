package lock

import (
	"context"
	"fmt"
	"maps"
	"time"
)

// This file says which wait keeps which lock from being released. The Notifier searches these links for a cycle.
//
// The goroutines of one function share its context, and so its session. So a lock that has a context, like that of Do, is
// blocked only by a wait whose context descends from it. Any other lock belongs to the work of the innermost such lock
// around it, or else to its whole session. Work with several waits is not sequential, and may not be blocked.

// nestIn records the scope of a new lock, and adds its wait to the locks around it.
func (l *Lock) nestIn(sc *scope) {
	l.ensureExtras().scope = sc
	for outer := range l.enclosing {
		x := outer.ensureExtras()
		if x.nested == nil {
			x.nested = new(waits)
		}
		x.nested.add(l)
		l.atEndOfWait(func() { x.nested.remove(l) })
	}
}

// hasOwnWork reports whether only the waits that are nested in l can block it. A caller of Session has promised that the
// calls with that very context are sequential, apart from those of Once.
func (l *Lock) hasOwnWork() bool {
	x := l.readExtras()
	switch {
	case l.state == Waiting:
		return l.multiKey != nil
	case l.HasEnded() || x.contexts == 0:
		return false
	}
	return l.call == CallOnce || !l.table.isSequential(x.scope)
}

// work returns the innermost lock with work of its own that l is or belongs to, or nil if l belongs to its whole session.
func (l *Lock) work() *Lock {
	if l.hasOwnWork() {
		return l
	}
	for outer := range l.enclosing {
		if outer.hasOwnWork() {
			return outer
		}
	}
	return nil
}

// canBlock reports whether a wait can keep a lock from being released. Re-entries and tries wait only for a reply from Redis.
func (l *Lock) canBlock() bool { return !l.IsReentry() && !l.Try }

// BlockedOn returns the wait that keeps a held lease from being released, or nil. For a waiting lease, it returns that
// lease if it may keep any other from being released.
func (l *Lease) BlockedOn() *Lease {
	if !l.InSession() {
		return nil
	}
	if wait := l.caller.blockedOn(); wait != nil && wait.canBlock() {
		return &wait.Lease
	}
	return nil
}

func (l *Lock) blockedOn() *Lock {
	if l.state == Waiting {
		for outer := range l.enclosing {
			if outer.readExtras().nested.sole() == l {
				return l
			}
		}
		return l.session.soleWait()
	}
	work := l.work()
	if work == nil {
		return l.session.soleWait()
	}
	wait := work.readExtras().nested.sole()
	if wait == nil || !work.IsForLeader() || wait.Key != l.Key {
		return wait
	}
	if holder := l.readExtras().goroutine; holder != wait.readExtras().goroutine && holder != work.readExtras().goroutine {
		return nil // the jobs of a leader run side by side, and two of them want the same key
	}
	return wait
}

// BreakDeadlock abandons the waiter that was chosen as the victim of a deadlock.
func (l *Lease) BreakDeadlock(reason error) {
	if l.caller.mayBeMistakenForHolder() {
		reason = fmt.Errorf("%w (goroutines that share a context and call Acquire or Lock each need their own Session)", reason)
	}
	l.caller.counters.Deadlocks++
	l.Abandon(reason)
}

// mayBeMistakenForHolder reports whether a wait counts as blocking a lock that another goroutine may hold: one from which
// its context does not descend, in work that no call of Session has declared sequential.
func (l *Lock) mayBeMistakenForHolder() bool {
	for held := range l.session.someLocks(l.Key) {
		x := held.readExtras()
		if x.contexts > 0 || held.part {
			continue
		}
		if x.scope != nil && !x.scope.beginsSession && held.blockedOn() == l {
			return true
		}
	}
	return false
}

// InMemoryWaitLimit returns how long a caller with ctx may wait for a key's holder without requesting the lock. The checks
// for re-entry and deadlock cannot see such a wait. limited is false if there is no limit. The caller does not hold the
// mutex.
func (table *Table) InMemoryWaitLimit(ctx context.Context, name string) (limit time.Duration, limited bool) {
	parentScope := scopeOf(ctx)
	if parentScope == nil {
		return 0, false
	}
	table.Mu.Lock()
	defer table.Mu.UnlockAndRun()
	if table.heldInScope(table.KeyOf(name), parentScope, time.Now()) != nil {
		return 0, true
	}
	s := table.sessionIn(parentScope)
	if s == nil || table.Opts.Deadlock == 0 {
		return 0, false
	}
	return table.Opts.Deadlock, s.holdsAny() || s.soleWait() != nil
}

// watchForDeadlock schedules deadlock checks for as long as a lock of a session waits.
func (l *Lock) watchForDeadlock() {
	table := l.table
	table.Mu.AssertHeld()
	if table.Opts.Deadlock == 0 || l.Try || l.deadlockWatched {
		return
	}
	if s := l.session; !s.holdsAny() {
		s.others.unwatched = append(s.others.unwatched, l)
		return
	}
	l.deadlockWatched = true
	wait := table.Opts.Deadlock
	var timer *time.Timer
	timer = table.Mu.After(wait, func() {
		if l.state != Waiting || table.Closed() {
			return
		}
		if wait == table.Opts.Deadlock { // few waits get this far, so the others need no second timer
			l.watchForHang()
		}
		table.notifier.DetectDeadlock(&l.Lease)
		wait *= 2
		timer.Reset(wait)
	})
	l.atEndOfWait(func() { timer.Stop() })
}

// A DeadlockSearch is the state that deadlock detection keeps for one waiting lock.
type DeadlockSearch struct {
	rounds  int64                // how many search rounds have started from this waiter
	Began   time.Time            // when the latest search started from this waiter
	Visited map[string]time.Time // when each search round reached this waiter, by round id
	kept    int                  // the size of Visited after it was last pruned
}

// DeadlockSearch returns the search state of a lease whose caller waits, and allocates it if necessary.
func (l *Lease) DeadlockSearch() *DeadlockSearch {
	if x := l.ensureExtras(); x.search == nil {
		x.search = &DeadlockSearch{Visited: make(map[string]time.Time)}
		l.caller.atEndOfWait(func() { x.search = nil })
	}
	return l.extra.search
}

// Begin records that a search starts from this waiter.
func (s *DeadlockSearch) Begin(now time.Time) { s.Began = now }

// NextRound returns the number of a new round that starts from this waiter.
func (s *DeadlockSearch) NextRound() int64 {
	s.rounds++
	return s.rounds
}

// Visit records that a round has visited the waiter. It occasionally prunes the visits that are older than keep.
func (s *DeadlockSearch) Visit(round string, now time.Time, keep time.Duration) {
	if len(s.Visited) > 2*s.kept {
		maps.DeleteFunc(s.Visited, func(_ string, at time.Time) bool { return now.Sub(at) > keep })
		s.kept = len(s.Visited)
	}
	s.Visited[round] = now
}
