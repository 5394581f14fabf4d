package lock

import (
	"context"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/pipeline"
)

// A cohort is readers of this manager who came to a key one after another while nothing could
// be sent for it. They ask for it together: Redis has one lock of them, with one place in the
// line and one lease, however many they are.
//
// Invariants:
//   - Its members stood next to each other in the line, and none was sent before. Nobody comes in
//     later. So none of them passes a writer.
//   - They want the same, and get it at the same moment. So their one lease ends when the lease of
//     each would.
//   - Redis has the lock for as long as there are members: the last to leave gives it back.
//
// The members' own leases are kept here. If a process dies, the longest of them counts.
//
// A lock that was entered again is the lock of an open cohort: see WithReentry. So is one that is passed
// on from its caller to others, who have it one after another: see relay. Guarded by the manager's mutex.
type cohort struct {
	lock    *Lock   // what Redis has
	relay   *relay  // nil: the members have the key together
	open    bool    // somebody outside has it as well; else it is of the members alone
	members []*Lock // who wait, or read
	last    *Lock   // who left last
	renews  *Lock   // for whom alone an open one is renewed; nil: for nobody, or all

	extends map[chan error]*Lock // whose call of Extend an answer is for
}

// maxCohort bounds how long the mutex is held while the members are told.
const maxCohort = pipeline.MaxBatch

// inRedis returns the lock that Redis has: that of a cohort for its members, else l itself.
func (l *Lock) inRedis() *Lock {
	if l.cohort == nil {
		return l
	}
	return l.cohort.lock
}

// isCohort reports whether l is what Redis has of a cohort, and no caller has it.
func (l *Lock) isCohort() bool { return l.cohort != nil && l.cohort.lock == l && !l.cohort.open }

// isMember reports whether Redis has a lock in place of l.
func (l *Lock) isMember() bool { return l.cohort != nil && l.cohort.lock != l }

// members returns the members of a cohort that may leave meanwhile, and none of any other lock.
func (l *Lock) members() []*Lock {
	if l.cohort == nil || l.cohort.lock != l {
		return nil
	}
	return slices.Clone(l.cohort.members)
}

// joins reports whether two readers who were not yet sent can be of one cohort.
func (l *Lock) joins(other *Lock) bool {
	return l.isFresh() && other.isFresh() && l.isLike(other)
}

// isLike reports whether what is done for the lease of one will do for the other.
func (l *Lock) isLike(other *Lock) bool {
	a, b := l.options, other.options
	return l.ttl == other.ttl && a.Renew == b.Renew && a.MaxHold == b.MaxHold
}

func (l *Lock) isFresh() bool {
	return l.options.Share == Reader && l.options.Note == nil && l.cohort == nil && !l.trace && !l.joined
}

// unite makes a cohort of those who are to be sent next, if there are several who can be one. With
// WithMaxQueue each has to be counted, and goes alone.
func (m *Manager) unite(ln *line) {
	first := ln.unsent
	if first == nil || first.next == nil || m.opts.MaxQueue > 0 || !first.joins(first.next) {
		return
	}
	l := &Lock{
		manager: m, verb: first.verb, key: first.key, line: ln, ctx: context.Background(), options: first.options,
		value: first.value, valueArg: first.valueArg, ttl: first.ttl,
		seq: first.seq, began: first.began, tally: first.tally, heapAt: -1, holdAt: -1,
	}
	c := &cohort{lock: l}
	ln.insert(l, first)
	ln.unsent = l
	for next := first; next != nil && len(c.members) < maxCohort && first.joins(next); next = l.next {
		ln.remove(next)
		c.members = append(c.members, next)
	}
	for i, member := range c.members {
		member.cohort, member.cohortAt = c, int32(i)
		member.value, member.valueArg = l.value, l.valueArg
	}
	l.cohort = c
}

// letIn has the members hold the lock that the cohort has got.
func (m *Manager) letIn(c *cohort, now time.Time) {
	m.expect(len(c.members))
	for _, l := range c.lock.members() {
		if l.ctx.Err() != nil {
			m.abandon(l, ContextError(l.ctx, nil))
			continue
		}
		m.letInOne(l, now)
	}
}

// letInOne moves a member from waiting to held.
func (m *Manager) letInOne(l *Lock, now time.Time) {
	l.state = held
	l.token, l.validUntil = l.inRedis().token, l.inRedis().validUntil
	if r := l.cohort.relay; r != nil {
		l.token = r.token
	}
	l.heedNoMore()
	m.unlocking.locks.remove(l) // of a TryLock
	m.holds.add(m, l, now)
	if l.session != nil {
		m.suspectOthers(l)
	}
	m.reportHeld(l, now)
	l.settle(Result{Token: l.token, ValidUntil: l.validUntil, Waited: now.Sub(l.began)})
}

// leaveCohort takes out a member that neither waits nor reads any more, and gives the lock back
// with the last.
func (m *Manager) leaveCohort(l *Lock) {
	if !l.isMember() || l.cohortAt < 0 {
		return
	}
	c := l.cohort
	if c.renews == l {
		c.renews = nil
		m.renewNoMore(c.lock)
	}
	if c.relay != nil {
		if c.removeInOrder(l); len(c.members) == 0 {
			delete(m.relays, c)
		}
		m.follow(c, l)
		return
	}
	last := c.members[len(c.members)-1]
	c.members[l.cohortAt], last.cohortAt = last, l.cohortAt
	c.members[len(c.members)-1] = nil
	c.members = c.members[:len(c.members)-1]
	l.cohortAt = -1
	if len(c.members) > 0 || c.open && !c.lock.left {
		return
	}
	c.last = l
	switch rest := l.promised(); {
	case c.lock.state == waiting:
		m.abandon(c.lock, l.reason)
	case c.lock.state == held && rest > 0: // the end of a lease is told a little early
		m.renewals.remove(c.lock)
		time.AfterFunc(rest, func() {
			m.mu.Lock()
			defer m.exit()
			if c.lock.state == held && !m.closed {
				m.end(c.lock)
			}
		})
	case c.lock.state == held:
		m.end(c.lock)
	}
}

// removeInOrder takes a member out, and leaves the others in their order.
func (c *cohort) removeInOrder(l *Lock) {
	i := int(l.cohortAt)
	c.members = slices.Delete(c.members, i, i+1)
	for ; i < len(c.members); i++ {
		c.members[i].cohortAt = int32(i)
	}
	l.cohortAt = -1
}

// mirror has the members know what has become of their lock.
func (l *Lock) mirror() {
	for _, member := range l.members() {
		member.value, member.valueArg = l.value, l.valueArg
		member.token, member.amend().Share = l.token, l.options.Share
	}
}

// await has the answer to an extension of the cohort's lock count for one member alone: a lease
// that another wants is not his.
func (c *cohort) await(answer chan error, l *Lock) {
	if c.extends == nil {
		c.extends = make(map[chan error]*Lock)
	}
	c.extends[answer] = l
}

// asker returns the lock on behalf of which an extension was asked for. It is called once, with
// the answer. Of a renewal that is the cohort's own.
func (l *Lock) asker(o *op) *Lock {
	if l.cohort == nil || o.answer == nil {
		return l
	}
	asker := l.cohort.extends[o.answer]
	if asker == nil {
		return l
	}
	delete(l.cohort.extends, o.answer)
	return asker
}

// prolonged moves on the leases of those who are to have a longer one.
func (l *Lock) prolonged(asker *Lock, validUntil time.Time) {
	l.extended(validUntil)
	if asker != l && !l.cohort.open {
		asker.extended(validUntil)
		return
	}
	for _, member := range l.members() {
		if member.state == held {
			member.extended(validUntil)
		}
	}
}
