package lock

import (
	"context"
	"maps"
	"time"
)

// This file has the state of locks that deadlock detection needs. The Notifier does the search.

// InMemoryWaitLimit returns how long a caller with ctx may wait for a key's holder without requesting the lock. The checks
// for re-entry and deadlock cannot see such a wait. limited is false if there is no limit. The caller does not hold the
// mutex.
func (table *Table) InMemoryWaitLimit(ctx context.Context, name string) (limit time.Duration, limited bool) {
	parentScope := scopeOf(ctx)
	if parentScope == nil {
		return 0, false
	}
	table.Mu.Lock()
	defer table.Exit()
	if table.heldInScope(table.KeyOf(name), parentScope, time.Now()) != nil {
		return 0, true
	}
	s := table.sessionIn(parentScope)
	return table.Opts.Deadlock, table.Opts.Deadlock > 0 && s != nil && (s.holdsAny() || s.blockedOn() != nil)
}

// watchForDeadlock schedules deadlock checks for as long as a lock of a session waits.
func (l *Lock) watchForDeadlock() {
	l.table.Mu.AssertHeld()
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

// A DeadlockSearch is the state that deadlock detection keeps for one waiting lock.
type DeadlockSearch struct {
	rounds  int64                // how many search rounds have started from this waiter
	Began   time.Time            // when the latest search started from this waiter
	Visited map[string]time.Time // when each search round reached this waiter, by round id
	kept    int                  // the size of Visited after it was last pruned
}

// DeadlockSearch returns the search state of a lease whose caller waits, and allocates it if necessary.
func (l *Lease) DeadlockSearch() *DeadlockSearch {
	if x := l.setExtras(); x.search == nil {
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

// BlockedOn returns the one lease that the caller's session waits for, or nil. Re-entries and tries do not count,
// because they wait only for a reply from Redis, not for another holder. Nor does a wait in a parallel call of Once.
func (l *Lease) BlockedOn() *Lease {
	if l.InSession() {
		if wait := l.caller.session.blockedOn(); wait != nil && !wait.IsReentry() && !wait.Try && !wait.runsBeside(l.caller) {
			return &wait.Lease
		}
	}
	return nil
}

// BreakDeadlock abandons the waiter that was chosen as the victim of a deadlock.
func (l *Lease) BreakDeadlock(reason error) {
	l.caller.counters.Deadlocks++
	l.Abandon(reason)
}
