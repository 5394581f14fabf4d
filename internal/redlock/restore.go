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
func (k *Backend) needsRestoring(t *candidate, node int) bool {
	st := &t.ballot.nodes[node]
	return st.op == nil && (!st.mayHold || !st.doubt.IsZero() || st.confirmed.IsZero() ||
		st.confirmed.Before(k.Servers[node].restore.suspected))
}

// track schedules a lock, if it is held, to be restored on the nodes that need it.
func (k *Backend) track(t *candidate) {
	for i, s := range k.Servers {
		if t.State() == lock.Held && k.needsRestoring(t, i) {
			s.restoreSoon(t)
		}
	}
}

// untrack is called when a lock is no longer held.
func (k *Backend) untrack(t *candidate) {
	for _, s := range k.Servers {
		delete(s.restore.locks, t)
	}
}

// MayHaveRestarted has all held locks checked on a node.
func (k *Backend) MayHaveRestarted(node int) {
	s := k.Servers[node]
	s.restore.suspected, s.restore.pause = time.Now(), 0
	for t := range k.AllHeld {
		if t, ok := t.Driver.(*candidate); ok {
			s.restoreSoon(t)
		}
	}
}

// restoreSoon adds a lock to the node's next round.
func (s *node) restoreSoon(t *candidate) {
	k, r := s.backend, &s.restore
	if r.locks == nil {
		r.locks = make(map[*candidate]struct{})
	}
	r.locks[t] = struct{}{}
	if r.timer == nil && !k.Closed() {
		r.pause = min(max(2*r.pause, minRestorePause), pipeline.MaxBackoff)
		r.timer = k.Mu.After(r.pause, func() { k.restoreOn(s.number - 1) })
	}
}

// restoreOn takes the next step for each lock that a node lacks. One lock is enough to see whether a node that is out
// has come back.
func (k *Backend) restoreOn(node int) {
	s := k.Servers[node]
	r, most := &s.restore, maxRestored
	r.timer = nil
	if s.isOut(time.Now()) {
		most = max(0, 1-s.Backlog())
	}
	for t := range r.locks {
		b, st := t.ballot, &t.ballot.nodes[node]
		if st.op == nil && !k.needsRestoring(t, node) || k.Closed() || s.HasEnded() {
			delete(r.locks, t)
			r.pause = 0
			continue
		}
		s.restoreSoon(t)
		if most--; most < 0 {
			return
		}
		switch {
		case st.op != nil || b.excludes(node):
		case !st.mayHold && !b.gone:
			st.next = &op{kind: opVote, candidate: t, vote: b.won, node: node, value: t.valueArg, restores: true}
			k.proceed(t, node)
		default:
			k.check(t)
		}
	}
	if len(r.locks) == 0 {
		r.locks, r.pause = nil, 0
	}
}

// check asks the nodes whether they have a lock, unless that is under way.
func (k *Backend) check(t *candidate) {
	if b := t.ballot; (b.check == nil || b.check.decided) && t.State() == lock.Held && !k.Closed() {
		b.check = k.voteOnExtension(&extension{candidate: t, isCheck: true})
	}
}

// checked handles a node's answer to any extension.
func (k *Backend) checked(o *op, verdict protocol.Verdict) {
	t, r := o.candidate, &k.Servers[o.node].restore
	_, expected := r.locks[t]
	switch st := &t.ballot.nodes[o.node]; {
	case verdict == protocol.Yes && o.Sent.After(st.confirmed):
		st.confirmed = o.Sent
	case verdict == protocol.No && !expected && t.State() == lock.Held && o.Sent.Sub(r.suspected) > sampleEvery && !k.notifier.Hears(o.node):
		k.MayHaveRestarted(o.node)
	}
	if verdict == protocol.No && !t.ballot.nodes[o.node].mayHold {
		k.check(t)
	}
	k.Servers[o.node].noteExtension(verdict)
	k.track(t)
}

// maxCauseLookup is how long the holder of a lock that a check has found lost waits to be told why.
const maxCauseLookup = 100 * time.Millisecond

// loseAfterCheck is checkMajority after a check, which may have overtaken the news of a break. Only the notifier's own
// check reads the record of that.
func (k *Backend) loseAfterCheck(t *candidate) {
	if t.State() == lock.Held && t.ballot.isLost(k.majority) {
		k.notifier.Check(t.Lease, nil)
		k.Mu.AfterFirst(maxCauseLookup, func() { k.checkMajority(t) })
	}
}

// sampleSoon schedules sample, unless that is done.
func (k *Backend) sampleSoon() {
	if k.sampling == nil && !k.Closed() {
		k.sampling = k.Mu.After(sampleEvery, k.sample)
	}
}

// sample checks the oldest held lock if there is a node whose restart no subscription would show.
func (k *Backend) sample() {
	k.sampling = nil
	if k.Holding() == 0 || k.Closed() {
		return
	}
	k.sampleSoon()
	deaf := false
	for i := range k.Servers {
		deaf = deaf || !k.notifier.Hears(i)
	}
	if !deaf {
		return
	}
	var oldest *candidate
	for t := range k.AllHeld {
		if t, ok := t.Driver.(*candidate); ok && (oldest == nil || t.Seq < oldest.Seq) {
			oldest = t
		}
	}
	if oldest != nil && time.Since(oldest.HeldSince()) > sampleEvery/2 {
		k.check(oldest)
	}
}

// stopRestoring ends the timers of this file.
func (k *Backend) stopRestoring() {
	for _, s := range k.Servers {
		if s.restore.timer != nil {
			s.restore.timer.Stop()
		}
	}
	if k.sampling != nil {
		k.sampling.Stop()
	}
}
