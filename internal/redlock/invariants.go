package redlock

import (
	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/lock"
)

// This file checks the invariants of line.go and restore.go. It runs only with the build tag "invariants".

// checkInvariants checks the held locks and the restore schedules, unless there are many locks.
func (be *Backend) checkInvariants() {
	if be.Closed() || be.HeldCount() > base.MaxChecked {
		return
	}
	for _, n := range be.Servers {
		base.Assert(len(n.restore.locks) == 0 || n.restore.timer.Armed(), "a timer is set while a node has locks to restore")
		for cand := range n.restore.locks {
			base.Assert(cand.State() == lock.Held, "only held locks are restored")
		}
	}
	for l := range be.AllHeld {
		cand, ok := l.Driver.(*candidate)
		if !ok {
			continue
		}
		// An earlier holder may not know yet that it has lost the key, and outlast its line.
		base.Assert(cand.line.Holder != l || be.lines[cand.Key] == cand.line, "the latest holder's line is registered")
		for i, n := range be.Servers {
			st := &cand.ballot.nodes[i]
			base.Assert(st.op != nil || st.next == nil, "a request waits only behind one that is in flight")
			_, scheduled := n.restore.locks[cand]
			base.Assert(scheduled || !be.needsRestoring(cand, i) || n.HasEnded(), "a lock that a node lacks is scheduled for restoring")
		}
	}
}
