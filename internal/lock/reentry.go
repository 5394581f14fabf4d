package lock

import (
	"fmt"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/mode"
)

// reenter lets a new lock share the lease that its session holds, and reports whether that was possible.
//
// The locks that share the lease form a group. The first lock is the group's host, and may be unlocked before the
// others.
func (l *Lock) reenter(parentScope *scope) bool {
	table := l.table
	if table.Closing() || table.ClientErr != nil { // not Stopping: a holder may re-enter while Shutdown waits for it
		return false
	}
	outer := table.heldInScope(l.Key, parentScope, l.Began)
	if outer == nil || !l.canShareWith(outer) {
		return false
	}
	outer.LeaveLocalHandover() // no successor may get the key until the new lock is released too
	shared, now := outer.InRedis(), l.Began
	if shared.Group == nil {
		shared.role, shared.Group = roleHost, &Group{Lease: shared}
	}
	g := shared.Group
	l.Line = shared.Line
	table.assignSeq(&l.Lease)
	g.add(&l.Lease, roleReentry)
	l.Value = shared.Value
	if l.readExtras().goroutine == 0 { // or the session's other goroutines could re-enter outer through l
		l.ensureExtras().goroutine = outer.readExtras().goroutine
	}
	l.setShare(shared.Share())
	l.counters.Waiting++
	if l.session != nil {
		l.session.add(l)
	}
	if l.Options.Renew {
		g.renewForReentries(now)
	}
	if !shared.isKeyGone() && shared.ValidUntil.Sub(now) >= l.TTL-table.Drift(l.TTL) {
		l.HoldMember(now)
		return true
	}
	if l.Try {
		l.startTryTimeout(now)
	}
	l.startWaitLimits()
	table.reentries[l] = true
	l.atEndOfWait(func() { delete(table.reentries, l) })
	if !shared.isKeyGone() { // otherwise Lose is about to fail the call
		l.requestExtension(l.TTL) // see ExtensionEnded
	}
	return true
}

// canShareWith reports whether the new lock l can re-enter outer's lease.
func (l *Lock) canShareWith(outer *Lock) bool {
	if outer.IsShared() && !l.IsShared() { // other readers may hold the key too
		return false
	}
	return !outer.IsConverting() && outer.Mode() != mode.Permits && !outer.HasChosenValue()
}

// reentryRefusal returns the error for a call that would wait for outer, which its own session holds. The error
// suggests WithReentry last, as a job in the background would run beside its caller, and only where that option would help.
func (l *Lock) reentryRefusal(outer *Lock) error {
	advice := "for work in the background, wait with a context of another Session"
	withReentry := *l.Options
	withReentry.Reenters = true
	if withReentry.checkReentry(l.call) == nil && l.canShareWith(outer) {
		advice += "; for a nested call, see WithReentry"
	}
	return l.asRefusal(fmt.Errorf("%w: %s", errs.ErrReentrant, advice))
}

// failReentries fails the re-entries that wait for a longer lease.
func (table *Table) failReentries(err error) {
	for l := range table.reentries {
		l.Abandon(err)
	}
}

// leaveToMembers ends a lock for its own caller only. Its lease stays held for the members of its group.
func (l *Lock) leaveToMembers() {
	l.setReason(errs.ErrReleased)
	l.reportReleased()
	l.finish()
	l.callerUnlocked = true
	if r := l.Group.LocalHandover; r != nil {
		r.Left(&l.Lease)
	}
}
