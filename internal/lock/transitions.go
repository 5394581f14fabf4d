package lock

import (
	"errors"
	"time"

	"github.com/redislock/redislock/internal/ownvalue"
)

// The transitions of a lock, a function for each: see state. The caller of everything here holds m.mu.

// hold moves a waiting lock to held.
func (m *Manager) hold(l *Lock, token int64, validUntil, now time.Time) {
	l.state = held
	l.token, l.validUntil, l.own, l.asOf = token, validUntil, true, 0
	// A request that is still under way may put it back into the queue.
	l.joined = l.inFlight || l.strewn
	l.line.moved(now)
	m.leaveLine(l, now)
	if l.options.Renew {
		l.renewal = newRenewal(l.options, now)
		m.renewals.add(m, l, now)
	}
	if l.options.MinHold > 0 {
		until := now.Add(l.options.MinHold)
		l.setExtras().restUntil = &until
	}
	m.present(l, now)
	if l.isCohort() {
		m.letIn(l.cohort, now)
		return
	}
	m.holds.add(m, l, now)
	if l.session != nil {
		m.suspectOthers(l)
	}
	m.reportHeld(l, now)
	l.settle(Result{Token: token, ValidUntil: validUntil, Waited: now.Sub(l.began)})
	if l.line.first != nil {
		m.beginRelay(l, now)
	}
}

// abandon moves a waiting lock to leaving: reason is the caller's answer, and
// whatever Redis has of the lock is cleaned up after it.
func (m *Manager) abandon(l *Lock, reason error) {
	l.state = leaving
	l.setReason(reason)
	now := time.Now()
	m.leaveLine(l, now)
	if l.isCohort() {
		for _, member := range l.members() {
			m.abandon(member, reason)
		}
	} else {
		m.reportFailed(l, now, false)
		l.finish()
		l.settle(Result{Err: l.why(), Waited: now.Sub(l.began)})
	}
	m.keeper.cleanUp(l)
	m.leaveCohort(l)
}

// end moves a held or lost lock to leaving, on behalf of Unlock.
func (m *Manager) end(l *Lock) {
	if l.state == held {
		if l.line.pace > 0 && l.cohort == nil {
			l.line.kept(time.Since(l.heldSince()))
		}
		m.putDown(l)
	}
	l.state = leaving
	l.trace = true
	m.keeper.cleanUp(l)
	m.keeper.vacated(l)
	if l.isMember() {
		m.leaveCohort(l)
		m.endLost(l)
	}
}

// putDown has a held lock end for its caller, who has released it.
func (m *Manager) putDown(l *Lock) {
	m.renewals.remove(l)
	m.holds.remove(m, l)
	m.spareTimer(l)
	if !l.left {
		l.setReason(ErrReleased)
		m.reportReleased(l)
		l.finish()
	}
}

// lose moves a held lock to lost. Redis is left alone: the key is another's or
// about to expire.
func (m *Manager) lose(l *Lock, cause error) {
	l.state = lost
	m.disclaim(l)
	m.renewals.remove(l)
	m.holds.remove(m, l)
	if !l.left {
		l.setReason(causes(ErrLost, cause))
		l.finish()
	}
	if rest := l.promised(); rest > 0 {
		// A late message that grants it must not be taken for one that nobody waits for.
		time.AfterFunc(rest, func() {
			m.mu.Lock()
			defer m.exit()
			m.disown(l)
		})
	} else {
		m.disown(l)
	}
	m.keeper.vacated(l)
	m.leaveRelay(l)
	m.endLeft(l)
	for _, member := range l.members() {
		if member.state == waiting { // for a longer lease
			m.abandon(member, causes(ErrLost, cause))
		} else {
			m.lose(member, cause)
		}
	}
	if l.isCohort() || l.left {
		return
	}
	m.reportLost(l)
	m.leaveCohort(l)
	m.warn("lock lost", "key", l.key, "owner", ownvalue.ID(l.value), "token", l.token, "cause", cause)
}

// promised returns for how long a lock that was lost is its caller's all the same: the end of
// a lease is told a little early.
func (l *Lock) promised() time.Duration {
	if l.state != lost || !errors.Is(l.reason, errLeaseEnded) && !errors.Is(l.reason, errMaxHold) {
		return 0
	}
	return time.Until(l.validUntil)
}

// forget moves a leaving lock to gone: nothing in Redis names it any more, or
// nothing can be done about it.
func (m *Manager) forget(l *Lock) {
	l.state = gone
	l.trace, l.joined = false, false
	m.disown(l)
	l.confirmed(nil)
	if l.haunted {
		l.haunted = false
		m.exorcise(l)
	}
}

// disown has messages that name the lock no longer find it.
func (m *Manager) disown(l *Lock) {
	delete(m.stays.lent, l)
	if m.tickets[l.seq] == l {
		delete(m.tickets, l.seq)
	}
	name := [2]string{l.key, l.value}
	if m.named[name] != l {
		return
	}
	delete(m.named, name)
	if other := m.keeper.precursor(l); other != nil {
		m.named[name] = other
	}
}

// cleanUp removes what Redis may have of a leaving lock, unless an acquire under
// way has to be answered first.
func (m queueKeeper) cleanUp(l *Lock) {
	switch {
	case l.isMember():
		m.forget(l) // Redis has the cohort's
	case l.inFlight, l.releasing, l.isConverted(), l.isAsking():
	case l.trace && (l.joined || l.mayOwn()):
		l.releasing = true
		rests := l.mustRest()
		simple := !rests && l.neverQueued() && l.line.slot.lines[l.key] == nil
		keeps := simple && l.mayLinger() && m.stays.lent[l] == nil && errors.Is(l.reason, ErrReleased) &&
			m.shardOf(l.line.slot).Way().Takes() < l.options.linger()
		m.submit(&op{kind: opRelease, lock: l, since: l.releaseSince(), simple: simple && !keeps, rests: rests, keeps: keeps, yields: keeps})
	default:
		m.forget(l)
	}
}

// neverQueued tells a lock that was acquired alone and without standing in the queue, as far
// as is known.
func (l *Lock) neverQueued() bool {
	return l.token != 0 && !l.joined && l.score == 0 && !l.isShared()
}

// leaveLine takes the lock out of the line here, and stops heeding its context.
func (m *Manager) leaveLine(l *Lock, now time.Time) {
	l.heedNoMore()
	if !l.isMember() {
		m.keeper.leaves(l)
	}
	if l.line.unsent == l {
		l.line.unsent = l.next
	}
	if l.try {
		m.unlocking.locks.remove(l)
		m.unlocking.tidy(m)
	}
	l.line.remove(l)
	m.tidy(l.line, now)
}

// setReason sets why the lock is not held, from now on.
func (l *Lock) setReason(reason error) {
	l.reason = reason
	if l.extra != nil {
		l.extra.err = nil
	}
}

// why returns the reason as an error of the lock's call: always the same one, so that it
// can be compared.
func (l *Lock) why() error {
	if l.reason == nil {
		return nil
	}
	if l.extras().err == nil {
		l.setExtras().err = NewError(l.verb, l.key, l.reason)
	}
	return l.extras().err
}

// settle has Settled and Wait told the outcome.
func (l *Lock) settle(r Result) {
	s := settlement{&l.outcome, r, l.extras().settled}
	if c := l.manager.crowd(); c != nil {
		c.settled = append(c.settled, s)
	} else {
		s.tell()
	}
}

// finish tells whoever listens that the lock is not held. Contexts come first: who has
// seen Done closed finds them ended.
func (l *Lock) finish() {
	for l.extras().watchers != nil {
		w := l.extras().watchers
		w.remove()
		w.end(l.why())
	}
	if l.extras().done != nil {
		close(l.extras().done)
	}
}

// checkLease notices that a held lock's lease has run out.
func (l *Lock) checkLease(now time.Time) {
	if l.bundle != nil {
		l.bundle.checkLeases(now)
		return
	}
	if l.state == held && !now.Before(l.validUntil) {
		l.leaseEnded()
	}
}

func (l *Lock) leaseEnded() {
	cause := errLeaseEnded
	if r := l.inRedis().renewal; r != nil && r.capped {
		cause = errMaxHold
	}
	if l.options.Renew && l.manager.ended != nil {
		cause = causes(cause, l.manager.ended)
	}
	l.manager.lose(l, cause)
}

// extended moves the lease on after Redis has confirmed it.
func (l *Lock) extended(validUntil time.Time) {
	if validUntil.After(l.validUntil) {
		l.validUntil = validUntil
	}
}
