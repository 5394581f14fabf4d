package lock

import (
	"time"

	"github.com/redislock/redislock/internal/inspect"
)

func (o *LockOptions) checkReentry(verb string) error {
	switch {
	case !o.Reenters:
	case o.Share != nil && o.Share != Reader:
		return Invalid("WithReentry: permits do not take it")
	case verb == CallLockAll, verb == CallDoAll, verb == CallLead, verb == CallResume:
		return Invalid("WithReentry: %s does not take it", verb)
	case o.Value != "", o.MinHold > 0, o.Note != nil:
		return Invalid("WithReentry: it does not go with WithValue, WithMinHold or WithNote")
	}
	return nil
}

// reenter has a new lock share what its session has in Redis. It reports whether that can be.
// The caller holds m.mu, as for all below.
//
// Who shares it forms a cohort around the first lock, which somebody outside has as well: he may
// unlock it before the others do.
func (m *Manager) reenter(l, outer *Lock) bool {
	if !l.isShared() && outer.isShared() || outer.inRedis().isConverted() || outer.mode() == inspect.Permits || outer.hasChosenValue() {
		return false
	}
	m.leaveRelay(outer) // nobody may be handed the key until the new lock is released as well
	l.guest = true
	base, now := outer.inRedis(), l.began
	if base.cohort == nil {
		base.cohort = &cohort{lock: base, open: true}
	}
	c := base.cohort
	l.line = base.line
	m.number(l)
	l.cohort, l.cohortAt = c, int32(len(c.members))
	l.value, l.valueArg = base.value, base.valueArg
	c.members = append(c.members, l)
	l.amend().Share = base.options.Share
	l.tally.Waiting++
	if l.session != nil {
		l.session.add(l)
	}
	if l.options.Renew && !base.options.Renew {
		c.renews = l
		o := base.amend()
		o.Renew, o.MaxHold = true, l.options.MaxHold
		base.renewal = newRenewal(l.options, now)
		m.renewals.add(m, base, now)
	}
	if base.validUntil.Sub(now) >= l.ttl-m.drift(l.ttl) {
		m.letInOne(l, now)
		return true
	}
	if l.try {
		m.unlocking.try(m, l, now)
	}
	l.heed(l.ctx)
	m.askToExtend(l, l.ttl) // see extensionEnded
	return true
}

// entered takes in whether the lease is long enough now for one who waits for that.
func (m *Manager) entered(l *Lock, err error, now time.Time) {
	if err != nil {
		m.abandon(l, err)
	} else {
		m.letInOne(l, now)
	}
}

// stepAside has a lock that others have entered end for its caller alone.
func (m *Manager) stepAside(l *Lock) {
	l.setReason(ErrReleased)
	m.reportReleased(l)
	l.finish()
	l.left = true
	m.follow(l.cohort, l)
}

// isEntered reports whether others have entered a lock that somebody outside has.
func (l *Lock) isEntered() bool {
	return l.cohort != nil && l.cohort.lock == l && l.cohort.open && (len(l.cohort.members) > 0 || l.isAsking())
}

// isOthers reports whether others have the same lock in Redis.
func (l *Lock) isOthers() bool {
	c := l.cohort
	return c != nil && (len(c.members) > 1 || len(c.members) == 1 && c.open && !c.lock.left)
}
