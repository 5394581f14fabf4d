package lock

import (
	"time"

	"github.com/redislock/redislock/internal/fault"
)

// Handle returns a text by which another process can go on with the lock: see Resume.
func (l *Lock) Handle() string {
	if l.isNone() {
		return ""
	}
	book := l.book
	book.Mu.Lock()
	defer book.Exit()
	l.CheckLease(time.Now())
	changer, able := book.keeper.(Changer)
	if l.state != Held && !l.Detached || l.left || l.HasChosenValue() || l.IsShared() || l.InRedis().IsConverted() || l.bundle != nil || !able {
		return ""
	}
	l.Sole = true
	l.LeaveRelay() // or the next here would have the key by the same value, and lose it to who has the handle
	return changer.Handle(&l.Tenure)
}

// Detach lets go of a lock without releasing it: from here on it is renewed no longer, and the key stays taken until
// its lease ends, or another process goes on with it by its Handle.
func (l *Lock) Detach() error {
	if l.isNone() {
		return NewError(CallDetach, "", fault.ErrNotHeld)
	}
	book := l.book
	book.Mu.Lock()
	defer book.Exit()
	l.CheckLease(time.Now())
	changer, able := book.keeper.(Changer)
	l.LeaveRelay()
	var err error
	switch {
	case !able || l.bundle != nil || l.IsShared():
		err = fault.Invalid("a lock of a quorum, of several keys, of a reader or of permits cannot be detached")
	case l.state != Held, l.left:
		err = l.notHeld()
	case l.isOthers():
		err = fault.Invalid("the lock was entered again: see WithReentry")
	case l.InRedis().IsConverted():
		err = fault.Invalid("another call is changing the lock's mode")
	default:
		l.InRedis().detach()
		changer.Detached(l.InRedis())
		if l.IsMember() { // who has become a writer
			l.End()
			l.Detached = true
		}
		return nil
	}
	return NewError(CallDetach, l.Key, err)
}

// WhyRefused is why a lock failed that does not wait, and whose key is another's.
func (t *Tenure) WhyRefused() error {
	if t.caller.verb == CallResume {
		return fault.Causes(fault.ErrNotHeld, errResumed)
	}
	return fault.ErrNotAcquired
}
