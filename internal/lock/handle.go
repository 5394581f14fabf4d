package lock

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/errs"
)

// Handle returns a string with which another process can take over the lock: see Resume.
func (l *Lock) Handle() string {
	if l.IsNone() {
		return ""
	}
	table := l.table
	table.Mu.Lock()
	defer table.Mu.UnlockAndRun()
	l.LoseIfExpired(time.Now())
	changer := l.changer()
	switch {
	case changer == nil || l.IsShared():
		return ""
	case l.callerUnlocked || (l.state != Held && !l.Detached):
		return ""
	case l.HasChosenValue() || l.IsConverting(): // another lock may have the owner value, or it is about to change
		return ""
	}
	l.reserveValue() // otherwise the next local holder could reuse the value, and lose the key to the handle's user
	return changer.Handle(&l.Lease)
}

// Detach gives up a lock without releasing it: the key stays taken until its lease ends or it is resumed.
func (l *Lock) Detach() error {
	if l.IsNone() {
		return l.table.NewError(CallDetach, "", errs.ErrNotHeld)
	}
	table := l.table
	table.Mu.Lock()
	defer table.Mu.UnlockAndRun()
	l.awaitKnownLoss(context.Background(), 0)
	l.LoseIfExpired(time.Now())
	changer := l.changer()
	l.reserveValue()
	var err error
	switch {
	case changer == nil || l.IsShared():
		err = errs.Invalid("only an exclusive lock on one key can be detached, and not in a quorum")
	case !l.isHeldByCaller():
		err = l.notHeld()
	case l.hasOtherLocks():
		err = errs.Invalid("the lock has been re-entered: see WithReentry")
	case l.IsConverting():
		err = errs.Invalid("another call is changing the lock's mode")
	default:
		l.InRedis().detach()
		changer.Detached(l.InRedis())
		if l.IsMember() { // an upgraded member of a reader group
			l.End()
			l.Detached = true
		}
		return nil
	}
	return l.table.NewError(CallDetach, l.Key, err)
}

// RefusalReason returns the error for a try that has found its key taken.
func (l *Lease) RefusalReason() error {
	if l.caller.call == CallResume {
		return errs.Causes(errs.ErrNotHeld, errResumed)
	}
	return errs.ErrNotAcquired
}
