package queue

import (
	"slices"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/lock"
)

// This file checks the invariants that line and localHandover document. It runs only with the build tag "invariants".

// checkInvariants checks the lines and the local handovers, unless there are many.
func (be *Backend) checkInvariants() {
	if len(be.slots) > base.MaxChecked || len(be.tickets) > base.MaxChecked || len(be.localHandovers) > base.MaxChecked {
		return
	}
	for _, sl := range be.slots {
		if len(sl.lines) <= base.MaxChecked {
			for _, ln := range sl.lines {
				ln.checkInvariants()
			}
		}
	}
	for _, t := range be.tickets {
		base.Assert(t.State() != lock.Waiting || t.IsMember() || t.currentLine() == t.line, "a line with waiters is in its slot")
	}
	for g := range be.localHandovers {
		localHandoverOf(g).checkInvariants()
	}
}

func (ln *line) checkInvariants() {
	if ln.Length > base.MaxChecked {
		return
	}
	ln.CheckInvariants()
	base.Assert(ln.acquiring >= 0 && ln.trying >= 0, "a line counts each answer once")
	base.Assert(!ln.claiming || ln.acquiring > 0, "a line is claiming only while an acquire is in flight")
	willRecheck := ln.waitState != nil && !ln.waitState.recheckAt.IsZero() && ln.waitState.timer.Armed()
	willRecheck = willRecheck || ln.recheckAgain // after a local handover's call, even if the waiter that it is about has left
	base.Assert(ln.Length == 0 || willRecheck || ln.holdsBackUnsent(), "a line with waiters will be woken")
	ln.checkUnsent()
}

func (ln *line) checkUnsent() {
	pastUnsent := false
	for t := ln.first(); t != nil; t = t.next() {
		pastUnsent = pastUnsent || t == ln.unsent
		overtakes := pastUnsent && t.hasSentJoin() && !ln.unsent.hasSentJoin()
		base.Assert(!overtakes || t.status.Repeated() || t.backend().guarded(), "no join overtakes an unsent waiter")
	}
	base.Assert(pastUnsent || ln.unsent == nil, "the first unsent waiter is in its line")
}

func (t *ticket) hasSentJoin() bool { return t.backend().tickets[t.Seq] == t }

func (h *localHandover) checkInvariants() {
	if len(h.Members) > base.MaxChecked {
		return
	}
	h.CheckInvariants()
	holders, waiters := 0, 0
	if !h.Lease.HasEnded() {
		holders++
	}
	for _, l := range h.Members {
		switch {
		case l.IsReentry():
		case l.State() == lock.Held:
			holders++
		default:
			waiters++
		}
	}
	base.Assert(holders <= 1, "at most one caller of a local handover has the lock")
	base.Assert(len(h.tokens) >= waiters, "a local handover has a token for each waiter")
	base.Assert(slices.IsSorted(h.tokens) && (len(h.tokens) == 0 || h.tokens[0] > h.token), "a local handover's tokens increase")
	base.Assert(h.call == noCall || !ticketOf(h.Lease).status.Releasing(), "a local handover releases no key during its call")
}
