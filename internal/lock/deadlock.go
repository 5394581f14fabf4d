package lock

import (
	"context"
	"maps"
	"time"
)

// This file has a lock's part in finding deadlocks. The Notifier does the search.

// InMemoryWaitLimit returns for how long a caller with ctx may wait for the holder of a name without standing in line, where
// the checks for re-entry and deadlock would not see it. limited is false if it may do so for ever. The caller does not
// hold the mutex.
func (table *Table) InMemoryWaitLimit(ctx context.Context, name string) (most time.Duration, limited bool) {
	around := scopeOf(ctx)
	if around == nil {
		return 0, false
	}
	table.Mu.Lock()
	defer table.Exit()
	if table.heldInScope(table.KeyOf(name), around, time.Now()) != nil {
		return 0, true
	}
	s := table.sessionIn(around)
	return table.Opts.Deadlock, table.Opts.Deadlock > 0 && s != nil && (s.holdsAny() || s.blockedOn() != nil)
}

// watchForDeadlock schedules deadlock checks for as long as a lock of a session waits. The caller holds the mutex.
func (l *Lock) watchForDeadlock() {
	table := l.table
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
		table.notifier.DetectDeadlock(&l.Lease)
		wait *= 2
		timer.Reset(wait)
	})
	l.atEndOfWait(func() { timer.Stop() })
}

// A DeadlockSearch is what the search for deadlocks remembers of a wait, for as long as that lasts.
type DeadlockSearch struct {
	rounds  int64                // how many rounds have begun at this wait
	Began   time.Time            // when the last search began there
	Visited map[string]time.Time // when each round has passed it
	kept    int                  // how many entries were left when Passed was last cleared out
}

// DeadlockSearch returns the Search of a lease whose caller waits.
func (l *Lease) DeadlockSearch() *DeadlockSearch {
	if x := l.setExtras(); x.search == nil {
		x.search = &DeadlockSearch{Visited: make(map[string]time.Time)}
		l.caller.atEndOfWait(func() { x.search = nil })
	}
	return l.extra.search
}

// Begin records that a search begins at this wait.
func (s *DeadlockSearch) Begin(now time.Time) { s.Began = now }

// NextRound returns the number of a new round that begins at this wait.
func (s *DeadlockSearch) NextRound() int64 {
	s.rounds++
	return s.rounds
}

// Visit records in Passed that a round passes the wait. Now and then it forgets those that are older than keep.
func (s *DeadlockSearch) Visit(round string, now time.Time, keep time.Duration) {
	if len(s.Visited) > 2*s.kept {
		maps.DeleteFunc(s.Visited, func(_ string, at time.Time) bool { return now.Sub(at) > keep })
		s.kept = len(s.Visited)
	}
	s.Visited[round] = now
}

// BlockedOn returns the one lease that the caller's session waits for, or nil. A re-entry does not count: it has the
// key already, and waits only for Redis to extend the lease. Nor does a try, which waits only for Redis to answer.
func (l *Lease) BlockedOn() *Lease {
	if l.InSession() {
		if wait := l.caller.session.blockedOn(); wait != nil && !wait.IsReentry() && !wait.Try {
			return &wait.Lease
		}
	}
	return nil
}

// BreakDeadlock abandons the waiter that has to give way in a deadlock.
func (l *Lease) BreakDeadlock(reason error) {
	l.caller.counters.Deadlocks++
	l.Abandon(reason)
}
