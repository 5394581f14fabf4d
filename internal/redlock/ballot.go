package redlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/quorum"
	"github.com/redislock/redislock/internal/server"
)

// A ballot is the state of a lock on the nodes of a quorum.
//
// Invariant: each node has at most one vote, confirmation or release of a lock in flight. So a release never overtakes
// the vote that it undoes, and the next vote never overtakes the release.
type ballot struct {
	nodes            []nodeState // by node
	vote             *vote       // the undecided vote for the lock, or nil
	winningVote      *vote       // nil until the lock is won
	failedVotes      int         // consecutive votes that no majority answered
	failedSince      time.Time   // when the first of the failedVotes began
	splitVotes       int         // consecutive votes in which nobody had a majority
	splitSince       time.Time   // when the first of the splitVotes began
	majorityAnswered bool        // a majority has answered at least one vote
	keyMissing       bool        // a node has lost the key since a majority confirmed the lock
	lastCheck        *vote       // the latest check of which nodes have the lock: see restore.go
	previous         *candidate  // an earlier lock with the same owner value and unanswered releases
}

// A nodeState is the state of a lock on one node.
type nodeState struct {
	op               *op       // the request in flight, or nil
	next             *op       // the request to send once op is answered, or nil
	voteCompleted    bool      // a vote has been answered or has failed
	mayHold          bool      // the node's key may hold value
	votedAt          time.Time // the send time of the last vote that the node accepted
	doubtSince       time.Time // set if the node may have voted for another lock since the grant
	confirmedAt      time.Time // the send time of the last accepted vote or extension; zero if one was missed
	value            any       // the owner value of the last vote
	lateReleaseUntil time.Time // a release sent over a failed connection may arrive until this time
	needsRelease     bool      // release the key as soon as no other request is in flight
	release          releaseState
	releaseErr       error // the error of the last failed release

	dialErr error // the connection error of the last vote, or nil
}

// releaseState is the outcome of a release on one node.
type releaseState uint8

const (
	releasePending releaseState = iota // not answered yet
	releaseDone                        // the node deleted the key, or a lost attempt may have
	valueMissing                       // the key did not hold the value
	releaseSkipped                     // not sent, because the node is known not to have the value
	releaseFailed                      // the node could not be reached in many attempts
)

// sendNext sends a lock's next request to a node, unless a request of the lock is in flight there.
func (be *Backend) sendNext(cand *candidate, node int) {
	be.Mu.AssertHeld()
	st := &cand.ballot.nodes[node]
	if st.op != nil {
		return
	}
	if st.needsRelease && !st.mayHold {
		st.needsRelease, st.release = false, releaseSkipped
	}
	if n := be.Servers[node]; st.needsRelease && be.Closed() && n.IsFailing() && !be.IsCloseDone() {
		// Skip a failing node, so that Close does not wait for it again.
		st.needsRelease, st.mayHold, st.release, st.releaseErr = false, false, releaseFailed, errs.ErrNoAnswer
	}
	switch {
	case st.needsRelease:
		st.op = &op{
			kind: opNodeRelease, candidate: cand, node: node, value: st.value,
			Attempt: server.Attempt{Since: cand.ReleaseStartTime()},
		}
	case st.next != nil && st.next.kind == opVote && st.next.value == cand.valueArg && cand.ballot.excludes(node):
		// The release that preceded this vote may have been sent twice, and could undo the vote.
		v := st.next.vote
		st.next = nil
		v.spoiled = v.spoiled || !cand.HasChosenValue()
		v.Answers[node] = quorum.Answer{Verdict: protocol.None, Err: errLateRelease}
		be.countVote(v, time.Now())
		return
	case st.next != nil:
		st.op, st.next = st.next, nil
		st.op.Uncertain = st.mayHold // an earlier vote may have set the key
		st.mayHold, st.value = true, st.op.value
	default:
		return
	}
	be.submit(st.op)
}

// withdraw cancels a lock's unsent requests to a node, except a release.
func (be *Backend) withdraw(cand *candidate, node int) {
	st := &cand.ballot.nodes[node]
	st.next = nil
	if o := st.op; o != nil && o.kind != opNodeRelease && be.Servers[node].Withdraw(o) {
		st.op, st.mayHold = nil, o.Uncertain
	}
}

// replaceValue gives a competing lock a new owner value if a release of its current one, sent over a failed connection, may
// still arrive and undo a later vote. A value that the caller chose cannot change, so such a lock gets no vote from
// that node.
func (be *Backend) replaceValue(cand *candidate) {
	hasLateRelease := func(st nodeState) bool { return !st.lateReleaseUntil.IsZero() }
	if cand.Options.Value != "" || !slices.ContainsFunc(cand.ballot.nodes, hasLateRelease) {
		return
	}
	secret, err := ownvalue.Draw(context.Background())
	if err != nil {
		return
	}
	be.byValue.Remove(cand.Lease)
	cand.NewValue(secret)
	cand.valueArg = cand.Value
	be.byValue.Add(cand.Lease)
	for i := range cand.ballot.nodes {
		cand.ballot.nodes[i].lateReleaseUntil = time.Time{}
	}
}

// reuseValue lets a new lock reuse the owner value of a finished one whose release some nodes have not answered yet. The
// new lock skips those nodes until they answer. It returns the new lock's ballot, or nil if no majority is left.
func (be *Backend) reuseValue(other *candidate) *ballot {
	if other.State() != lock.Leaving || other.IsUnlockWaiting() {
		return nil
	}
	b := &ballot{nodes: make([]nodeState, len(be.Servers)), previous: other}
	if b.excludesMajority(be.majority) {
		return nil
	}
	return b
}

// predecessor returns the earlier lock with cand's owner value whose release is still unanswered, or nil.
func (be *Backend) predecessor(cand *candidate) *candidate {
	if cand.ballot == nil {
		return nil
	}
	return cand.ballot.unreleasedPredecessor()
}

// markNotHeldOnAnyNode records that no node's key belongs to the lock any more, even if it has the same owner value.
func (be *Backend) markNotHeldOnAnyNode(cand *candidate) {
	if cand.ballot != nil {
		for i := range cand.ballot.nodes {
			cand.ballot.nodes[i].mayHold = false
		}
	}
}

// unreleasedPredecessor returns the latest earlier lock with the same owner value whose release some nodes have not
// answered, or nil. It drops predecessors that are gone, and copies their lateReleaseUntil into this ballot.
func (b *ballot) unreleasedPredecessor() *candidate {
	for b.previous != nil && b.previous.State() == lock.Gone {
		done := b.previous.ballot
		b.previous = nil
		if done == nil {
			break
		}
		b.previous = done.previous
		for i := range b.nodes {
			if at := done.nodes[i].lateReleaseUntil; at.After(b.nodes[i].lateReleaseUntil) {
				b.nodes[i].lateReleaseUntil = at
			}
		}
	}
	return b.previous
}

// excludes reports whether a release of the owner value, by this lock or an earlier one, may still arrive at the node and
// undo a vote.
func (b *ballot) excludes(node int) bool {
	other := b.unreleasedPredecessor()
	if time.Now().Before(b.nodes[node].lateReleaseUntil) {
		return true
	}
	if other == nil || other.ballot == nil {
		return false
	}
	st := &other.ballot.nodes[node]
	return st.mayHold || st.needsRelease || st.op != nil || other.ballot.excludes(node)
}

// isHeldOn reports whether the node's key belongs to the lock, as far as is known, and no release may remove it.
func (b *ballot) isHeldOn(node int) bool {
	st := &b.nodes[node]
	return st.mayHold && !st.needsRelease && st.op == nil && !b.excludes(node)
}

// isLost reports whether too few nodes are left that may have the lock.
func (b *ballot) isLost(majority int) bool {
	may := 0
	for _, st := range b.nodes {
		if st.op != nil || st.mayHold {
			may++
		}
	}
	return may < majority
}

// isStuck reports whether the votes have found no winner for so long that nobody is known to hold the key.
func (b *ballot) isStuck(now time.Time) bool {
	return b != nil && (b.failedVotes > 0 && now.Sub(b.failedSince) > lock.ContentionMemory ||
		b.splitVotes > 0 && now.Sub(b.splitSince) > lock.ContentionMemory)
}

// excludesMajority reports whether late releases exclude so many nodes that no majority can vote: see replaceValue.
func (b *ballot) excludesMajority(majority int) bool {
	able := 0
	for i := range b.nodes {
		if !b.excludes(i) {
			able++
		}
	}
	return able < majority
}

func (b *ballot) releaseError() error {
	reasons := []error{errors.New("no majority of nodes confirmed the release")}
	for i, st := range b.nodes {
		if st.release == releaseFailed && st.releaseErr != nil {
			reasons = append(reasons, fmt.Errorf("node %d of %d: %w", i+1, len(b.nodes), st.releaseErr))
		}
	}
	return errs.Causes(reasons...)
}

// lacksReachableMajority reports whether the last votes could connect to fewer nodes than a majority.
func (b *ballot) lacksReachableMajority(majority int) bool {
	within := 0
	for _, st := range b.nodes {
		if st.dialErr == nil {
			within++
		}
	}
	return within < majority
}
