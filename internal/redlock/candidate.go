package redlock

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/server"
)

// A candidate is a tenure that the nodes vote on. It implements lock.Agent, and is guarded by the manager's mutex.
type candidate struct {
	*lock.Tenure
	line     *line
	valueArg any     // the owner value, as an argument of commands
	ballot   *ballot // nil until it first competes
}

// nominate makes a tenure of the line's key a candidate.
func (ln *line) nominate(t *lock.Tenure) *candidate {
	l := &ln.founder
	if l.Tenure != nil {
		l = new(candidate)
	}
	l.Tenure, l.line, l.valueArg = t, ln, t.Value
	t.Agent, t.Line = l, &ln.Line
	return l
}

// candidateOf returns the candidate of a tenure that is no guest, or nil for nil.
func candidateOf(t *lock.Tenure) *candidate {
	if t == nil {
		return nil
	}
	return t.Agent.(*candidate)
}

// Enter begins to acquire the key.
func (l *candidate) Enter() {
	m := l.line.keeper
	switch {
	case l.Try:
		l.line.trying++
		m.try(l)
	case l.line.first() == l:
		m.compete(l.line, l.line.competeAt(time.Now()))
	}
}

// Leave takes the waiter out of the line, and lets the next one move up.
func (l *candidate) Leave(now time.Time) {
	m := l.line.keeper
	if l.State() == lock.Held {
		l.line.Holder = l.Tenure
	}
	m.moveUp(l)
	l.line.Remove(l.Tenure)
	m.tidy(l.line, now)
}

// Extend lets the nodes vote on a longer lease.
func (l *candidate) Extend(ttl time.Duration, answer chan error) {
	l.line.keeper.voteOnExtension(&extension{lock: l, ttl: ttl, answer: answer})
}

// Lost lets the next waiter compete.
func (l *candidate) Lost() {
	m := l.line.keeper
	if l.HasChosenValue() {
		m.disclaims(l)
	}
	l.AfterPromise(func() { m.disown(l) })
	m.vacated(l)
}

// Release removes the owner value from every node that may have it, and lets the next waiter compete.
func (l *candidate) Release(lock.State) {
	m := l.line.keeper
	m.wipe(l)
	m.vacated(l)
}

// Progress reports the candidate as waiting once a majority has answered.
func (l *candidate) Progress() lock.Progress {
	return lock.Progress{Waits: l.ballot != nil && l.ballot.known}
}

// Overdue returns why a TryLock had no answer in time.
func (l *candidate) Overdue(within time.Duration) error { return server.Overdue(within, l.Failure()) }

// answersSoFar returns why a tenure has no majority yet.
func answersSoFar(t *lock.Tenure) error {
	if b := candidateOf(t).ballot; b != nil && b.vote != nil {
		return b.vote.noMajority()
	}
	return t.Failure()
}

// forget ends a leaving tenure: no node has anything of it, or nothing can be done about it.
func (m *Keeper) forget(l *candidate) {
	l.Forget()
	m.disown(l)
}

// disown gives the tenure's name back, to the one that had it before if that is not forgotten yet.
func (m *Keeper) disown(l *candidate) {
	if !m.named.Remove(l.Tenure) {
		return
	}
	if other := m.precursor(l); other != nil {
		m.named.Add(other.Tenure)
	}
}
