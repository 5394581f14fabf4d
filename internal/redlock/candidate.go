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
	cand := &ln.firstCandidate
	if cand.Lease != nil {
		cand = new(candidate)
	}
	cand.Lease, cand.line, cand.valueArg = lease, ln, lease.Value
	lease.Attach(cand, &ln.Line)
	return cand
}

// candidateOf returns the candidate of a lease that is no re-entry, or nil for nil.
func candidateOf(l *lock.Lease) *candidate {
	if l == nil {
		return nil
	}
	return l.Driver.(*candidate)
}

// Enter begins to acquire the key.
func (cand *candidate) Enter() {
	be := cand.line.backend
	if cand.Try {
		cand.line.trying++
	}
	if cand.unnamed {
		be.awaitName(cand)
	} else {
		be.start(cand)
	}
}

// Leave takes the waiter out of the line, and lets the next one move up.
func (cand *candidate) Leave(now time.Time) {
	be := cand.line.backend
	if cand.State() == lock.Held {
		cand.line.SetHolder(cand.Lease)
	}
	be.moveUp(cand)
	cand.line.Remove(cand.Lease)
	be.dropIfIdle(cand.line, now)
}

// Extend lets the nodes vote on a longer lease.
func (cand *candidate) Extend(ext lock.Extension) {
	cand.line.backend.voteOnExtension(&extension{Extension: ext, candidate: cand})
}

// Lost lets the next waiter compete.
func (cand *candidate) Lost() {
	be := cand.line.backend
	be.untrack(cand)
	if cand.HasChosenValue() {
		be.disown(cand)
	}
	cand.AfterPromise(func() { be.unindex(cand) })
	be.vacated(cand)
}

// Release removes the owner value from every node that may have it, and lets the next waiter compete.
func (cand *candidate) Release(lock.State) {
	be := cand.line.backend
	be.untrack(cand)
	be.cleanUp(cand)
	be.vacated(cand)
}

// Progress reports the candidate as waiting once a majority has answered.
func (cand *candidate) Progress() lock.Progress {
	return lock.Progress{Waits: cand.ballot != nil && cand.ballot.known}
}

// Overdue returns why a TryLock had no answer in time.
func (cand *candidate) Overdue(within time.Duration) error {
	if b := cand.ballot; b != nil && b.splits > 0 && b.rounds == 0 {
		return cand.Failure() // the nodes do answer
	}
	return server.Overdue(within, cand.Failure())
}

// giveUpUnreached fails a caller that could not connect to a majority in time, with the answers that it has so far.
func giveUpUnreached(lease *lock.Lease) {
	cand := candidateOf(lease)
	if b := cand.ballot; b != nil && b.vote != nil {
		cand.SetFailure(b.vote.noMajority())
	}
	cand.giveUp(false)
}

// giveUp fails a caller to whom no majority answers. The callers that have come since a majority last answered fail
// with it. If each waited for votes of its own, the last would give up long after the documented time. If nodes were
// only slow, callers with a longer TTL are spared, because their votes wait longer for an answer.
func (cand *candidate) giveUp(slow bool) {
	ln, err := cand.line, cand.Failure()
	for x := ln.Last; ln.first() == cand && x != cand.Lease && x.Seq > ln.answeredFor; {
		before := ln.Before(x)
		if !slow || x.TTL <= cand.TTL {
			x.Abandon(err)
		}
		x = before
	}
	cand.Abandon(err)
}

// forget ends a leaving lease: no node has anything of it, or nothing can be done about it.
func (be *Backend) forget(cand *candidate) {
	cand.Forget()
	be.unindex(cand)
}

// unindex gives the lease's name back, to the one that had it before if that is not forgotten yet.
func (be *Backend) unindex(cand *candidate) {
	if !be.named.Remove(cand.Lease) {
		return
	}
	if other := be.predecessor(cand); other != nil {
		be.named.Add(other.Lease)
	}
}
