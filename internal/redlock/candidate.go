package redlock

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/server"
)

// A candidate is a lease that the nodes vote on. It implements lock.Driver, and is guarded by the manager's mutex.
type candidate struct {
	*lock.Lease
	line     *line
	valueArg any     // the owner value, as an argument of commands
	ballot   *ballot // nil until it first competes
	unnamed  bool    // it may not compete yet: see admitByName
}

// nominate makes a lease of the line's key a candidate.
func (ln *line) nominate(lease *lock.Lease) *candidate {
	t := &ln.firstCandidate
	if t.Lease != nil {
		t = new(candidate)
	}
	t.Lease, t.line, t.valueArg = lease, ln, lease.Value
	lease.Attach(t, &ln.Line)
	return t
}

// candidateOf returns the candidate of a lease that is no re-entry, or nil for nil.
func candidateOf(t *lock.Lease) *candidate {
	if t == nil {
		return nil
	}
	return t.Driver.(*candidate)
}

// Enter begins to acquire the key.
func (t *candidate) Enter() {
	k := t.line.backend
	if t.Try {
		t.line.trying++
	}
	if t.unnamed {
		k.awaitName(t)
	} else {
		k.start(t)
	}
}

// Leave takes the waiter out of the line, and lets the next one move up.
func (t *candidate) Leave(now time.Time) {
	k := t.line.backend
	if t.State() == lock.Held {
		t.line.SetHolder(t.Lease)
	}
	k.moveUp(t)
	t.line.Remove(t.Lease)
	k.dropIfIdle(t.line, now)
}

// Extend lets the nodes vote on a longer lease.
func (t *candidate) Extend(ttl time.Duration, answer chan error) {
	t.line.backend.voteOnExtension(&extension{candidate: t, ttl: ttl, answer: answer})
}

// Lost lets the next waiter compete.
func (t *candidate) Lost() {
	k := t.line.backend
	k.untrack(t)
	if t.HasChosenValue() {
		k.disown(t)
	}
	t.AfterPromise(func() { k.unindex(t) })
	k.vacated(t)
}

// Release removes the owner value from every node that may have it, and lets the next waiter compete.
func (t *candidate) Release(lock.State) {
	k := t.line.backend
	k.untrack(t)
	k.cleanUp(t)
	k.vacated(t)
}

// Progress reports the candidate as waiting once a majority has answered.
func (t *candidate) Progress() lock.Progress {
	return lock.Progress{Waits: t.ballot != nil && t.ballot.known}
}

// Overdue returns why a TryLock had no answer in time.
func (t *candidate) Overdue(within time.Duration) error {
	if b := t.ballot; b != nil && b.splits > 0 && b.rounds == 0 {
		return t.Failure() // the nodes do answer
	}
	return server.Overdue(within, t.Failure())
}

// giveUpUnreached fails a caller that could not connect to a majority in time, with the answers that it has so far.
func giveUpUnreached(lease *lock.Lease) {
	t := candidateOf(lease)
	if b := t.ballot; b != nil && b.vote != nil {
		t.SetFailure(b.vote.noMajority())
	}
	t.giveUp(false)
}

// giveUp fails a caller to whom no majority answers. The callers that have come since a majority last answered fail
// with it. If each waited for votes of its own, the last would give up long after the documented time. If nodes were
// only slow, callers with a longer TTL are spared, because their votes wait longer for an answer.
func (t *candidate) giveUp(slow bool) {
	ln, err := t.line, t.Failure()
	for x := ln.Last; ln.first() == t && x != t.Lease && x.Seq > ln.answeredFor; {
		before := ln.Before(x)
		if !slow || x.TTL <= t.TTL {
			x.Abandon(err)
		}
		x = before
	}
	t.Abandon(err)
}

// forget ends a leaving lease: no node has anything of it, or nothing can be done about it.
func (k *Backend) forget(t *candidate) {
	t.Forget()
	k.unindex(t)
}

// unindex gives the lease's name back, to the one that had it before if that is not forgotten yet.
func (k *Backend) unindex(t *candidate) {
	if !k.named.Remove(t.Lease) {
		return
	}
	if other := k.predecessor(t); other != nil {
		k.named.Add(other.Lease)
	}
}
