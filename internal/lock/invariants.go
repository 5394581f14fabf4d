package lock

import "github.com/redislock/redislock/internal/base"

// This file checks the invariants of heldLeases, Group and Line. It runs only with the build tag "invariants".

// checkInvariants checks the held leases and their groups.
func (table *Table) checkInvariants() {
	h := &table.heldLeases
	if h.count() > base.MaxChecked {
		return
	}
	callers := 0
	for l := range h.all {
		base.Assert(l.state == Held, "heldLeases has only held leases")
		base.Assert(l.deadline <= l.lossDeadline(), "a held lease's deadline is no later than its loss")
		if h.byKey != nil {
			list, at := h.byKey[l.Key], int(l.caller.byKeyIndex)
			base.Assert(at < len(list) && list[at] == l, "byKey has every held lease")
		}
		if !l.callerUnlocked {
			callers++
		}
		l.Group.CheckInvariants()
	}
	for _, c := range table.classes {
		callers -= c.Held
	}
	base.Assert(callers == 0, "heldLeases has the lease of every held lock")
}

// CheckInvariants checks the invariants of a group, which may be nil.
func (g *Group) CheckInvariants() {
	if g == nil || len(g.Members) > base.MaxChecked {
		return
	}
	shared := g.Lease
	base.Assert(len(g.Members) == 0 || shared.state == Waiting || shared.state == Held, "a group's lease outlasts its members")
	base.Assert(len(g.Members) > 0 || shared.state != Waiting, "a waiting group has members")
	for i, l := range g.Members {
		base.Assert(l.Group == g && int(l.groupAt) == i, "a member knows its group and its index")
		base.Assert(l.state == Waiting || l.state == Held, "a member waits or holds")
		if l.state == Held {
			base.Assert(shared.state == Held && !l.ValidUntil.After(shared.ValidUntil), "a member holds the key no longer than its group's lease")
		}
		if shared.IsGroup() && !l.IsReentry() {
			base.Assert(l.state == shared.state && l.TTL == shared.TTL, "the readers of a group get the same lease at the same moment")
		}
	}
}

// CheckInvariants checks the invariants of a line, and of the groups that wait in it.
func (ln *Line) CheckInvariants() {
	if ln.Length > base.MaxChecked {
		return
	}
	n := 0
	for l := ln.First; l != nil; l = l.Next {
		base.Assert(l.state == Waiting && !l.Try && !l.IsMember(), "a line has only leases that wait their turn")
		base.Assert(l.Line == ln && l.Key == ln.Key, "a waiter knows its line")
		l.Group.CheckInvariants()
		n++
	}
	base.Assert(n == ln.Length, "a line knows its length")
}
