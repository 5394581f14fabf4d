package redlock

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// This file brings a held lock back to the nodes that lack it, so that the next node can fail too. A node that is known
// to lack the lock is asked to vote again. Where that is not known, or the node is in doubt, a check finds out: an
// extension that ends with the lock's validity, and so prolongs only a key that has missed an extension.
//
// Invariants:
//   - Every held lock that a node lacks, may have lost, or has in doubt is in that node's restore.locks, and the timer is
//     set while there are any.
//   - A lock that a majority has lost never comes back. After a node has lost it, no node votes again until a majority has
//     confirmed the lock. And a node that votes again is in doubt until the others have confirmed it once more.

// restore has the locks that are to be restored on one node.
type restore struct {
	locks     map[*candidate]struct{}
	suspected time.Time     // when the node may last have lost its keys
	timer     *time.Timer   // runs restoreOn; nil: it is not set
	pause     time.Duration // before the last round; it grows until the node takes a lock back
}

const (
	// minRestorePause leaves a rival that has lost the vote the time to release the node.
	minRestorePause = 50 * time.Millisecond

	// maxRestored is how many locks are restored on a node in one round.
	maxRestored = 1000

	// sampleEvery is how often a lock is checked while no subscription would show the restart of a node.
	sampleEvery = time.Second
)

// needsRestoring reports whether a node lacks the lock, is in doubt, or may have lost it. One that is being asked does not.
func (be *Backend) needsRestoring(cand *candidate, node int) bool {
	st := &cand.ballot.nodes[node]
	return st.op == nil && (!st.mayHold || !st.doubt.IsZero() || st.confirmed.IsZero() ||
		st.confirmed.Before(be.Servers[node].restore.suspected))
}

// track schedules a lock, if it is held, to be restored on the nodes that need it.
func (be *Backend) track(cand *candidate) {
	for i, n := range be.Servers {
		if cand.State() == lock.Held && be.needsRestoring(cand, i) {
			n.restoreSoon(cand)
		}
	}
}

// untrack is called when a lock is no longer held.
func (be *Backend) untrack(cand *candidate) {
	for _, n := range be.Servers {
		delete(n.restore.locks, cand)
	}
}

// MayHaveRestarted has all held locks checked on a node.
func (be *Backend) MayHaveRestarted(node int) {
	n := be.Servers[node]
	n.restore.suspected, n.restore.pause = time.Now(), 0
	for l := range be.AllHeld {
		if cand, ok := l.Driver.(*candidate); ok {
			n.restoreSoon(cand)
		}
	}
}

// restoreSoon adds a lock to the node's next round.
func (n *node) restoreSoon(cand *candidate) {
	be, r := n.backend, &n.restore
	if r.locks == nil {
		r.locks = make(map[*candidate]struct{})
	}
	r.locks[cand] = struct{}{}
	if r.timer == nil && !be.Closed() {
		r.pause = min(max(2*r.pause, minRestorePause), pipeline.MaxBackoff)
		r.timer = be.Mu.After(r.pause, func() { be.restoreOn(n.number - 1) })
	}
}

// restoreOn takes the next step for each lock that a node lacks. One lock is enough to see whether a node that is out
// has come back.
func (be *Backend) restoreOn(node int) {
	n := be.Servers[node]
	r, most := &n.restore, maxRestored
	r.timer = nil
	if n.isOut(time.Now()) {
		most = max(0, 1-n.Backlog())
	}
	for cand := range r.locks {
		b, st := cand.ballot, &cand.ballot.nodes[node]
		if st.op == nil && !be.needsRestoring(cand, node) || be.Closed() || n.HasEnded() {
			delete(r.locks, cand)
			r.pause = 0
			continue
		}
		n.restoreSoon(cand)
		if most--; most < 0 {
			return
		}
		switch {
		case st.op != nil || b.excludes(node):
		case !st.mayHold && !b.gone:
			st.next = &op{kind: opVote, candidate: cand, vote: b.won, node: node, value: cand.valueArg, restores: true}
			be.proceed(cand, node)
		default:
			be.check(cand)
		}
	}
	if len(r.locks) == 0 {
		r.locks, r.pause = nil, 0
	}
}

// check asks the nodes whether they have a lock, unless that is under way.
func (be *Backend) check(cand *candidate) {
	if b := cand.ballot; (b.check == nil || b.check.decided) && cand.State() == lock.Held && !be.Closed() {
		b.check = be.voteOnExtension(&extension{candidate: cand, isCheck: true})
	}
}

// checked handles a node's answer to any extension.
func (be *Backend) checked(o *op, verdict protocol.Verdict) {
	cand, r := o.candidate, &be.Servers[o.node].restore
	_, expected := r.locks[cand]
	switch st := &cand.ballot.nodes[o.node]; {
	case verdict == protocol.Yes && o.Sent.After(st.confirmed):
		st.confirmed = o.Sent
	case verdict == protocol.No && !expected && cand.State() == lock.Held && o.Sent.Sub(r.suspected) > sampleEvery && !be.notifier.Hears(o.node):
		be.MayHaveRestarted(o.node)
	}
	if verdict == protocol.No && !cand.ballot.nodes[o.node].mayHold {
		be.check(cand)
	}
	be.Servers[o.node].noteExtension(verdict)
	be.track(cand)
}

// maxCauseLookup is how long the holder of a lock that a check has found lost waits to be told why.
const maxCauseLookup = 100 * time.Millisecond

// loseAfterCheck is checkMajority after a check, which may have overtaken the news of a break. Only the notifier's own
// check reads the record of that.
func (be *Backend) loseAfterCheck(cand *candidate) {
	if cand.State() == lock.Held && cand.ballot.isLost(be.majority) {
		be.notifier.Check(cand.Lease, nil)
		be.Mu.AfterFirst(maxCauseLookup, func() { be.checkMajority(cand) })
	}
}

// sampleSoon schedules sample, unless that is done.
func (be *Backend) sampleSoon() {
	if be.sampling == nil && !be.Closed() {
		be.sampling = be.Mu.After(sampleEvery, be.sample)
	}
}

// sample checks the oldest held lock if there is a node whose restart no subscription would show.
func (be *Backend) sample() {
	be.sampling = nil
	if be.Holding() == 0 || be.Closed() {
		return
	}
	be.sampleSoon()
	deaf := false
	for i := range be.Servers {
		deaf = deaf || !be.notifier.Hears(i)
	}
	if !deaf {
		return
	}
	var oldest *candidate
	for l := range be.AllHeld {
		if cand, ok := l.Driver.(*candidate); ok && (oldest == nil || cand.Seq < oldest.Seq) {
			oldest = cand
		}
	}
	if oldest != nil && time.Since(oldest.HeldSince()) > sampleEvery/2 {
		be.check(oldest)
	}
}

// stopRestoring ends the timers of this file.
func (be *Backend) stopRestoring() {
	for _, n := range be.Servers {
		if n.restore.timer != nil {
			n.restore.timer.Stop()
		}
	}
	if be.sampling != nil {
		be.sampling.Stop()
	}
}
