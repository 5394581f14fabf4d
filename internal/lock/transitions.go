package lock

import (
	"errors"
	"time"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/ownvalue"
)

// The transitions of a lock, a function for each: see state. The caller of everything here holds the mutex.

// Hold moves a waiting lock to held.
func (l *Tenure) Hold(token int64, validUntil, now time.Time) {
	m := l.book
	l.state = Held
	l.Token, l.ValidUntil = token, validUntil
	l.leaveLine(now)
	if l.Options.Renew {
		l.renewal = newRenewal(l.Options, now)
		m.renewals.add(m, l, now)
	}
	if l.Options.MinHold > 0 {
		until := now.Add(l.Options.MinHold)
		l.setExtras().restUntil = &until
	}
	m.witness.Present(l, now)
	if l.IsCohort() {
		m.letIn(l.Cohort, now)
		return
	}
	l.caller.granted(now)
}

// granted tells the caller that it holds the lock, and watches the lease from now on.
func (l *Lock) granted(now time.Time) {
	m := l.book
	m.holds.add(m, &l.Tenure, now)
	if l.session != nil {
		l.suspectOthers()
	}
	l.reportHeld(now)
	l.settle(Result{Token: l.Token, ValidUntil: l.ValidUntil, Waited: now.Sub(l.Began)})
}

// Abandon moves a waiting lock to leaving: reason is the caller's answer, and
// whatever Redis has of the lock is cleaned up after it.
func (l *Tenure) Abandon(reason error) {
	l.state = Leaving
	l.setReason(reason)
	now := time.Now()
	l.leaveLine(now)
	if l.IsCohort() {
		for _, member := range l.Members() {
			member.Abandon(reason)
		}
	} else {
		l.caller.reportFailed(now, false)
		l.caller.finish()
		l.caller.settle(Result{Err: l.caller.why(), Waited: now.Sub(l.Began)})
	}
	l.release(Waiting)
	l.leaveCohort()
}

// End moves a held or lost lock to leaving, on behalf of Unlock.
func (l *Tenure) End() {
	was := l.state
	if was == Held {
		l.putDown()
	}
	l.state = Leaving
	l.release(was)
	if l.IsMember() {
		l.leaveCohort()
		l.EndLostRelay()
	}
}

// release has the servers cleaned of a tenure that was in the given state until now.
func (l *Tenure) release(was State) {
	if l.IsGuest() {
		l.Forget()
	} else {
		l.Agent.Release(was)
	}
}

// detach moves a held tenure to Gone. The key is left as it is.
func (l *Tenure) detach() {
	l.putDown()
	l.state, l.Detached = Gone, true
}

// putDown has a held lock end for its caller, who has released it.
func (l *Tenure) putDown() {
	m := l.book
	m.renewals.remove(l)
	m.holds.remove(m, l)
	if !l.left {
		l.setReason(fault.ErrReleased)
		l.reportReleased()
		l.tellEnd()
	}
}

// Lose moves a held lock to lost. Redis is left alone: the key is another's or
// about to expire.
func (l *Tenure) Lose(cause error) {
	m := l.book
	l.state = Lost
	m.renewals.remove(l)
	m.holds.remove(m, l)
	if !l.left {
		l.setReason(fault.Causes(fault.ErrLost, cause))
		l.tellEnd()
	}
	if !l.IsGuest() {
		l.Agent.Lost()
	}
	for _, member := range l.Members() {
		if member.state == Waiting { // for a longer lease
			member.Abandon(fault.Causes(fault.ErrLost, cause))
		} else {
			member.Lose(cause)
		}
	}
	if l.IsCohort() || l.left {
		return
	}
	l.caller.reportLost()
	l.leaveCohort()
	m.Warn("lock lost", "key", l.Key, "owner", ownvalue.ID(l.Value), "token", l.Token, "cause", cause)
}

// Promised returns for how long a lock that was lost is its caller's all the same: the end of
// a lease is told a little early.
func (l *Tenure) Promised() time.Duration {
	if l.state != Lost || !errors.Is(l.reason, errLeaseEnded) && !errors.Is(l.reason, errMaxHold) {
		return 0
	}
	return time.Until(l.ValidUntil)
}

// Forget moves a leaving lock to gone: nothing in Redis names it any more, or
// nothing can be done about it.
func (l *Tenure) Forget() {
	l.state = Gone
	l.AnswerUnlock(nil)
}

// AfterPromise calls f, with the mutex held, as soon as the tenure is promised to nobody: see Promised.
func (l *Tenure) AfterPromise(f func()) {
	rest := l.Promised()
	if rest <= 0 {
		f()
		return
	}
	time.AfterFunc(rest, func() {
		l.book.Mu.Lock()
		defer l.book.Exit()
		f()
	})
}

// leaveLine takes the tenure out of its line, and stops watching its context and its deadline.
func (l *Tenure) leaveLine(now time.Time) {
	m := l.book
	if l.caller != nil {
		l.caller.heedNoMore()
	}
	if l.Try {
		m.unlocking.locks.Remove(l)
		m.unlocking.tidy(m)
	}
	if !l.IsMember() {
		l.Agent.Leave(now)
	}
}

// tellEnd tells the caller, if there is one, that the lock is no longer held.
func (l *Tenure) tellEnd() {
	if l.caller != nil {
		l.caller.finish()
	}
}

// setReason sets why the lock is not held, from now on.
func (l *Tenure) setReason(reason error) {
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
		l.setExtras().err = NewError(l.verb, l.Key, l.reason)
	}
	return l.extras().err
}

// settle has Settled and Wait told the outcome.
func (l *Lock) settle(r Result) {
	s := settlement{&l.outcome, r, l.extras().settled}
	if c := l.book.crowd(); c != nil {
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

// CheckLease notices that a held lock's lease has run out.
func (l *Tenure) CheckLease(now time.Time) {
	if l.caller != nil && l.caller.bundle != nil {
		l.caller.bundle.checkLeases(now)
		return
	}
	if l.state == Held && !now.Before(l.ValidUntil) {
		l.leaseEnded()
	}
}

func (l *Tenure) leaseEnded() {
	cause := errLeaseEnded
	if r := l.InRedis().renewal; r != nil && r.capped {
		cause = errMaxHold
	}
	if l.Options.Renew && l.book.Ended != nil {
		cause = fault.Causes(cause, l.book.Ended)
	}
	l.Lose(cause)
}

// Prolong moves the lease on after Redis has confirmed it.
func (l *Tenure) Prolong(validUntil time.Time) {
	if validUntil.After(l.ValidUntil) {
		l.ValidUntil = validUntil
	}
}
