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
// Invariant: each node has at most one claim, confirmation or release of a lock under way. So a release never overtakes
// the claim that it undoes, and the next claim never overtakes the release.
type ballot struct {
	nodes  []nodeState // by node
	vote   *vote       // for the lock, not decided yet; nil: none
	won    *vote       // the vote that won the lock; nil: none yet
	rounds int         // votes in a row to which no majority answered
	since  time.Time   // when the first of those began
	splits int         // votes in a row in which nobody had a majority
	split  time.Time   // when the first of those began
	known  bool        // a majority has answered once
	gone   bool        // a node has lost the key since a majority confirmed the lock
	check  *vote       // the last check: see restore.go
	before *candidate  // an earlier lock with the same owner value and unanswered releases: see unreleased
}

// A nodeState is the state of a lock on one node.
type nodeState struct {
	op          *op       // under way
	next        *op       // to be sent once that is answered
	asked       bool      // a vote has been answered or has failed
	mayHold     bool      // the key may hold `value` there
	votedAt     time.Time // when the vote was sent that the node last said yes to
	doubt       time.Time // the same, if the node may have voted for another lock since the grant; otherwise zero
	confirmed   time.Time // when the last vote or extension was sent that the node said yes to; zero if it missed a later one
	value       any       // the owner value that was claimed with
	lateRelease time.Time // until then, a release that was sent over a failed connection may still arrive
	toRelease   bool      // the key is to be released as soon as nothing else is under way
	freed       releaseState
	err         error // the last failure to release it

	unreached error // why there was no connection for the last claim; nil: there was
}

// maxDelay is how long a request that was sent over a failed connection may still arrive.
const maxDelay = time.Minute

// releaseState is what came of the release at a node.
type releaseState uint8

const (
	releasePending releaseState = iota // not answered yet
	releaseDone                        // the key held the value, or may have
	valueMissing                       // it did not
	notAsked                           // it was known before that it would not, so it was not asked
	releaseFailed                      // the node could not be reached in many attempts
)

// proceed sends a lock's next request to a node, unless one is under way there.
func (be *Backend) proceed(cand *candidate, node int) {
	st := &cand.ballot.nodes[node]
	if st.op != nil {
		return
	}
	if st.toRelease && !st.mayHold {
		st.toRelease, st.freed = false, notAsked
	}
	if n := be.Servers[node]; st.toRelease && be.Closed() && n.Fails() && !be.HasClosed() {
		// Close would have to wait for it once more.
		st.toRelease, st.mayHold, st.freed, st.err = false, false, releaseFailed, errs.ErrNoAnswer
	}
	switch {
	case st.toRelease:
		st.op = &op{
			kind: opNodeRelease, candidate: cand, node: node, value: st.value,
			Attempt: server.Attempt{Since: cand.ReleaseSince()},
		}
	case st.next != nil && st.next.kind == opVote && st.next.value == cand.valueArg && cand.ballot.excludes(node):
		// The release that it had to wait for may have been sent twice.
		v := st.next.vote
		st.next = nil
		v.Answers[node] = quorum.Answer{Verdict: protocol.None, Err: errLateRelease}
		be.count(v, time.Now())
		return
	case st.next != nil:
		st.op, st.next = st.next, nil
		st.op.Uncertain = st.mayHold // the key may hold the value from before
		st.mayHold, st.value = true, st.op.value
	default:
		return
	}
	be.submit(st.op)
}

// withdraw takes back what has not been sent to a node yet, except a release.
func (be *Backend) withdraw(cand *candidate, node int) {
	st := &cand.ballot.nodes[node]
	st.next = nil
	if o := st.op; o != nil && o.kind != opNodeRelease && be.Servers[node].Withdraw(o) {
		st.op, st.mayHold = nil, o.Uncertain
	}
}

// replaceValue gives a competing lock a new owner value if a release of its current one, sent over a failed connection, may
// still arrive and undo a later vote. A value that the caller chose cannot change, so such a lock does without that
// node.
func (be *Backend) replaceValue(cand *candidate) {
	if cand.Options.Value != "" || !slices.ContainsFunc(cand.ballot.nodes, func(st nodeState) bool { return !st.lateRelease.IsZero() }) {
		return
	}
	secret, err := ownvalue.Draw(context.Background())
	if err != nil {
		return
	}
	be.named.Remove(cand.Lease)
	cand.NewValue(secret)
	cand.valueArg = cand.Value
	be.named.Add(cand.Lease)
	for i := range cand.ballot.nodes {
		cand.ballot.nodes[i].lateRelease = time.Time{}
	}
}

// reuseValue lets a new lock reuse the owner value of a finished one whose release some nodes have not answered yet. The
// new lock does without those nodes until they answer. It returns the new lock's ballot, or nil if no majority is left.
func (be *Backend) reuseValue(other *candidate) *ballot {
	if other.State() != lock.Leaving || other.IsAwaited() {
		return nil
	}
	b := &ballot{nodes: make([]nodeState, len(be.Servers)), before: other}
	if b.lacksMajority(be.majority) {
		return nil
	}
	return b
}

// predecessor returns the earlier lock that takes the owner value back when cand is forgotten.
func (be *Backend) predecessor(cand *candidate) *candidate {
	if cand.ballot == nil {
		return nil
	}
	return cand.ballot.unreleased()
}

// disown records that whatever the nodes hold from now on no longer belongs to the lock.
func (be *Backend) disown(cand *candidate) {
	if cand.ballot != nil {
		for i := range cand.ballot.nodes {
			cand.ballot.nodes[i].mayHold = false
		}
	}
}

// unreleased returns the latest earlier lock with the same owner value whose release some nodes have not answered, or nil.
// It drops the locks that have been forgotten since; their late releases count against the node in this ballot.
func (b *ballot) unreleased() *candidate {
	for b.before != nil && b.before.State() == lock.Gone {
		done := b.before.ballot
		b.before = nil
		if done == nil {
			break
		}
		b.before = done.before
		for i := range b.nodes {
			if at := done.nodes[i].lateRelease; at.After(b.nodes[i].lateRelease) {
				b.nodes[i].lateRelease = at
			}
		}
	}
	return b.before
}

// excludes reports whether a release of the owner value, by this lock or an earlier one, may still arrive at the node and
// undo a vote.
func (b *ballot) excludes(node int) bool {
	other := b.unreleased()
	if time.Now().Before(b.nodes[node].lateRelease) {
		return true
	}
	if other == nil || other.ballot == nil {
		return false
	}
	st := &other.ballot.nodes[node]
	return st.mayHold || st.toRelease || st.op != nil || other.ballot.excludes(node)
}

// has reports whether the node's key belongs to the lock, as far as is known, and will stay that way.
func (b *ballot) has(node int) bool {
	st := &b.nodes[node]
	return st.mayHold && !st.toRelease && st.op == nil && !b.excludes(node)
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
	return b != nil && (b.rounds > 0 && now.Sub(b.since) > lock.LineMemory || b.splits > 0 && now.Sub(b.split) > lock.LineMemory)
}

// lacksMajority reports whether no majority of nodes may vote on the lock any more: see replaceValue.
func (b *ballot) lacksMajority(majority int) bool {
	able := 0
	for i := range b.nodes {
		if !b.excludes(i) {
			able++
		}
	}
	return able < majority
}

func (b *ballot) notReleased() error {
	reasons := []error{errors.New("no majority of nodes confirmed the release")}
	for i, st := range b.nodes {
		if st.freed == releaseFailed && st.err != nil {
			reasons = append(reasons, fmt.Errorf("node %d of %d: %w", i+1, len(b.nodes), st.err))
		}
	}
	return errs.Causes(reasons...)
}

// outOfReach reports whether no majority of nodes can be connected to, as far as is known.
func (b *ballot) outOfReach(majority int) bool {
	within := 0
	for _, st := range b.nodes {
		if st.unreached == nil {
			within++
		}
	}
	return within < majority
}
