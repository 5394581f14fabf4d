package lock

import (
	"errors"
	"time"

	"github.com/redislock/redislock/internal/errs"
)

// This file has one function for each transition of a lease: see State. All of them are called with the mutex held.

// NewOrphan returns a leaving lease without a caller, with which a backend releases an orphan.
func (table *Table) NewOrphan(o Orphan) *Lease {
	t := &Lease{
		table: table, Key: o.Key, Value: o.Value, TTL: o.TTL, Options: &noOptions, Seq: o.Seq, Token: o.Token,
		state: Leaving, role: roleOrphan, heapAt: -1,
	}
	if o.Chosen {
		t.Options = &LockOptions{Share: o.Share, Value: o.Value}
	} else if o.Share != nil {
		t.Options = &LockOptions{Share: o.Share}
	}
	return t
}

// refuse moves a new lock to Gone, before anything was sent for it.
func (l *Lock) refuse(reason error) {
	l.state = Gone
	l.setReason(reason)
	l.endWait()
	l.reportFailed(l.Began, true)
	l.outcome.tell(Result{Err: l.why()})
}

// Hold moves a waiting lease to Held.
func (t *Lease) Hold(token int64, validUntil, now time.Time) {
	table := t.table
	t.state = Held
	t.Token, t.ValidUntil = token, validUntil
	t.leaveLine(now)
	if t.renews {
		t.renewal = table.newRenewal(t.Options, now)
		table.renewals.add(table, t, now)
	}
	if t.Options.MinHold > 0 {
		until := now.Add(t.Options.MinHold)
		t.setExtras().minHoldUntil = &until
	}
	table.notifier.Present(t, now)
	if t.IsGroup() {
		table.holdMembers(t.Group, now)
		return
	}
	t.caller.granted(now)
}

// HoldMember moves a member from waiting to held.
func (t *Lease) HoldMember(now time.Time) {
	t.state = Held
	t.Token, t.ValidUntil = t.InRedis().Token, t.InRedis().ValidUntil
	if r := t.Group.LocalHandover; r != nil {
		t.Token = r.Token()
	}
	t.caller.endWait()
	t.answered() // it may be a TryLock
	t.caller.granted(now)
}

// granted tells the caller that it holds the lock, and watches the lease from now on.
func (l *Lock) granted(now time.Time) {
	l.beginHold(now)
	if l.session != nil {
		l.session.granted(l)
	}
	l.reportHeld(now)
	l.settle(Result{Token: l.Token, ValidUntil: l.ValidUntil, Waited: now.Sub(l.Began)})
}

// Abandon moves a waiting lease to Leaving. The caller gets reason as its answer, and whatever Redis has of the lease
// is cleaned up afterwards.
func (t *Lease) Abandon(reason error) {
	t.state = Leaving
	t.setReason(reason)
	now := time.Now()
	t.leaveLine(now)
	if t.IsGroup() {
		for _, member := range t.Members() {
			member.Abandon(reason)
		}
	} else {
		t.caller.reportFailed(now, false)
		t.caller.finish()
		t.caller.settle(Result{Err: t.caller.why(), Waited: now.Sub(t.Began)})
	}
	t.dropContext()
	t.release(Waiting)
	t.leaveGroup()
}

// End moves a held or lost lease to Leaving, on behalf of Unlock.
func (t *Lease) End() {
	was := t.state
	if was == Held {
		t.endHeld()
		t.releaseOwed = true
		t.table.winding.releases++
	}
	t.state = Leaving
	t.release(was)
	if t.IsMember() {
		if was == Lost {
			t.Group.losers--
		}
		t.leaveGroup()
		t.EndLostGroup()
	}
}

// release starts to remove from the servers a lease that was in the given state until now.
func (t *Lease) release(was State) {
	if t.IsReentry() {
		t.Forget()
	} else {
		t.Driver.Release(was)
	}
}

// detach moves a held lease to Gone. The key is left as it is.
func (t *Lease) detach() {
	t.Detached = true
	t.endHeld()
	t.state = Gone
	t.dropContext()
}

// endHeld ends a held lease for its caller, which has released it.
func (t *Lease) endHeld() {
	table := t.table
	table.renewals.remove(t)
	t.endHold()
	if !t.left {
		t.setReason(errs.ErrReleased)
		t.reportReleased()
		t.tellEnd()
	}
}

// Lose moves a held lease to Lost. Redis is left alone: the key has another holder or is about to expire.
func (t *Lease) Lose(cause error) {
	table := t.table
	t.state = Lost
	if t.IsMember() {
		t.Group.losers++
	}
	table.renewals.remove(t)
	t.endHold()
	if !t.left {
		t.setReason(errs.Causes(errs.ErrLost, cause))
		t.tellEnd()
	}
	if !t.IsReentry() {
		t.Driver.Lost()
	}
	for _, member := range t.Members() {
		if member.state == Waiting { // a re-entry that waits for a longer lease
			member.Abandon(errs.Causes(errs.ErrLost, cause))
		} else {
			member.Lose(cause)
		}
	}
	if t.left && t.Group.LocalHandover == nil {
		t.EndLostGroup() // its members may all have been waiting
	}
	if t.IsGroup() || t.left {
		return
	}
	t.caller.reportLost()
	t.leaveGroup()
	t.logLoss(cause)
}

// Promised returns how much longer a lost lease still belongs to its caller, because the end of a lease is signalled a
// little early.
func (t *Lease) Promised() time.Duration {
	if t.state != Lost || !errors.Is(t.reason, errLeaseEnded) && !errors.Is(t.reason, errMaxHold) {
		return 0
	}
	return time.Until(t.ValidUntil)
}

// Forget moves a leaving lease to Gone: nothing in Redis names it any more, or nothing can be done about it.
func (t *Lease) Forget() {
	t.state = Gone
	if t.releaseOwed {
		t.releaseOwed = false
		t.table.winding.releases--
	}
	t.table.wakeShutdown()
	t.AnswerUnlock(nil)
}

// AfterPromise calls f, with the mutex held, as soon as the lease is promised to nobody: see Promised.
func (t *Lease) AfterPromise(f func()) {
	if promised := t.Promised(); promised > 0 {
		t.table.Mu.After(promised, f)
	} else {
		f()
	}
}

// leaveLine takes the lease out of its line, and stops watching its context and its deadline.
func (t *Lease) leaveLine(now time.Time) {
	if t.caller != nil {
		t.caller.endWait()
	}
	if t.Try {
		t.answered()
	}
	if !t.IsMember() {
		t.Driver.Leave(now)
	}
}

// LoseIfExpired moves a held lease to Lost if it has run out.
func (t *Lease) LoseIfExpired(now time.Time) {
	if t.role == roleMultiKey {
		t.caller.checkParts(now)
		return
	}
	if t.state == Held && !now.Before(t.ValidUntil) {
		t.leaseEnded()
	}
}

func (t *Lease) leaseEnded() {
	cause := errLeaseEnded
	if r := t.InRedis().renewal; r != nil && r.capped {
		cause = errMaxHold
	} else if !t.renews && !t.InRedis().renews {
		cause = errNotRenewed
	}
	if t.renews && t.table.Ended != nil {
		cause = errs.Causes(cause, t.table.Ended)
	}
	t.Lose(cause)
}

// holdWhole moves a lock of several keys, all of which are held, to Held.
func (l *Lock) holdWhole(now time.Time) {
	table, b := l.table, l.multiKey
	table.multiKeys.Remove(&l.Lease)
	l.state, l.ValidUntil = Held, b.validUntil()
	for _, p := range b.locks {
		if !l.Options.Renew {
			p.stopRenewing()
		} else {
			p.renewal.end = table.endOfHold(l.Options, now)
		}
	}
	l.settle(Result{ValidUntil: l.ValidUntil, Waited: now.Sub(l.Began)})
}

// failWhole moves a waiting lock of several keys to Gone.
func (l *Lock) failWhole(reason error) {
	l.state = Gone
	l.table.multiKeys.Remove(&l.Lease)
	l.setReason(reason)
	l.finish()
	l.settle(Result{Err: l.why(), Waited: time.Since(l.Began)})
}

// loseWhole moves a held lock of several keys to Lost, because its part p is. The other keys stay until Unlock, or until
// they expire: the caller may need time to stop.
func (l *Lock) loseWhole(p *Lock) {
	l.state, l.Key = Lost, p.Key
	l.setReason(p.reason)
	for _, other := range l.multiKey.locks {
		other.stopRenewing()
	}
	l.finish()
}

// endWhole moves a held or lost lock of several keys to Gone. The caller releases the parts.
func (l *Lock) endWhole() {
	was := l.state
	l.state = Gone
	if was == Held {
		l.setReason(errs.ErrReleased)
		l.finish()
	}
}

// holdMembers passes the group's grant on to its members.
func (table *Table) holdMembers(c *Group, now time.Time) {
	table.Expect(len(c.Members))
	for _, t := range c.Lease.Members() {
		if t.Ctx().Err() != nil {
			t.Abandon(errs.OfContext(t.Ctx(), nil))
			continue
		}
		t.HoldMember(now)
	}
}

// leaveGroup removes a member that no longer waits or holds. The last one to leave releases the group's lease.
func (t *Lease) leaveGroup() {
	table := t.table
	if !t.IsMember() || t.groupAt < 0 {
		return
	}
	c := t.Group
	if c.renewedFor == t {
		c.passRenewalsOn()
	}
	if c.LocalHandover != nil {
		c.removeInOrder(t)
		c.LocalHandover.Left(t)
		return
	}
	last := c.Members[len(c.Members)-1]
	c.Members[t.groupAt], last.groupAt = last, t.groupAt
	c.Members[len(c.Members)-1] = nil
	c.Members = c.Members[:len(c.Members)-1]
	t.groupAt = -1
	if len(c.Members) > 0 || c.hasHost() && !c.Lease.left {
		return
	}
	c.last = t
	switch {
	case c.Lease.state == Waiting:
		c.Lease.Abandon(t.reason)
	case c.Lease.state == Held && t.Promised() > 0: // the end of a lease is told a little early
		table.renewals.remove(c.Lease)
		t.AfterPromise(func() {
			if c.Lease.state == Held && !table.Closed() {
				c.Lease.End()
			}
		})
	case c.Lease.state == Held:
		c.Lease.End()
	}
}

// EndLostGroup releases what is left of the lost lease of t's group, once every caller that held it has unlocked.
// Until then one of them may be using a grace period.
func (t *Lease) EndLostGroup() {
	if c := t.Group; c.Lease.state == Lost && c.losers == 0 && (!c.hasHost() || c.Lease.left) {
		c.lossTold = true
		c.Lease.End()
	}
}

// checkParts notices leases of a lock of several keys that have run out. It is called for each Err, perhaps once for
// each key, so it does not look again while it knows that none can have.
func (l *Lock) checkParts(now time.Time) {
	b := l.multiKey
	if l.state == Held && now.Before(b.checked) {
		return
	}
	b.checkLeases(now)
	if l.state == Held {
		b.checked = now.Add(min(b.validUntil().Sub(now), l.TTL/RenewShare))
	}
}

// checkLeases notices leases that have run out.
func (b *multiKey) checkLeases(now time.Time) {
	for _, p := range b.locks {
		p.LoseIfExpired(now)
	}
}
