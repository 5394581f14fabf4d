package redlock

import (
	"errors"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/quorum"
	"github.com/redislock/redislock/internal/server"
)

// This file implements the vote on a longer lease.

// An extension is a request for a longer lease, which may take several votes.
type extension struct {
	lock.Extension // unused if isCheck
	candidate      *candidate
	isCheck        bool // only finds out which nodes have the lock: see restore.go
	attempts       int
}

// voteOnExtension sends the extension to the nodes that have the lock. It skips nodes that may have the owner value
// only briefly, because a release is pending or the value is that of another lock.
func (be *Backend) voteOnExtension(ext *extension) *vote {
	// A retry waits for all nodes, even unresponsive ones, because the others were not enough for the first attempt.
	v := be.newVote(ext.candidate, func(node int) bool { return ext.attempts == 0 && ext.candidate.ballot.isHeldOn(node) })
	v.extension, v.IsRenewal, v.ops = ext, ext.IsRenewal, make([]*op, len(be.Servers))
	for i, n := range be.Servers {
		v.ops[i] = &op{
			kind: opNodeExtend, candidate: ext.candidate, vote: v, node: i,
			goesFirst: ext.candidate.ballot.nodes[i].op == nil && !ext.isCheck,
			Hedge:     &server.Hedge{Copies: 1},
		}
		if !ext.candidate.ballot.isHeldOn(i) {
			v.Answers[i] = quorum.Answer{Verdict: protocol.None, Err: errNotOnNode}
			if st := &ext.candidate.ballot.nodes[i]; st.op == nil && !st.mayHold {
				v.Answers[i].Verdict = protocol.No
			}
			v.ops[i].Hedge.Answered = true
			continue
		}
		if v.Answers[i].Verdict == protocol.None && n.Backlog() > 0 && n.IsHanging(v.Began, quorum.Timeout(ext.candidate.TTL)) {
			v.ops[i].Hedge.Answered = true // one pending request is enough to detect that the node is back
			continue
		}
		be.submit(v.ops[i])
	}
	return v
}

// onExtendReply handles the answer of extend.lua.
func (be *Backend) onExtendReply(o *op, err error, now time.Time) {
	if !o.Hedge.RecordOutcome(err != nil) {
		return // a hedged copy of the request was answered, or still may be
	}
	remaining, ok := protocol.AsInt(o.Cmd.Val())
	if err == nil && !ok {
		err = errors.New("unexpected reply to extend")
	}
	a := &o.vote.Answers[o.node]
	switch {
	case err != nil:
		*a = quorum.Answer{Verdict: protocol.None, Err: err}
	case remaining < 0:
		*a = quorum.Answer{Verdict: protocol.No}
		o.candidate.ballot.keyMissing = true
		if st := &o.candidate.ballot.nodes[o.node]; o.Sent.After(st.votedAt) { // otherwise a later vote has restored the lock
			st.mayHold = false
		}
	default:
		*a = quorum.Answer{Verdict: protocol.Yes, Remaining: time.Duration(min(remaining, clock.MaxTTL.Milliseconds())) * time.Millisecond}
	}
	be.countExtension(o.vote, now)
	be.updateRestore(o, a.Verdict)
}

// clearDoubts records that a majority has held the lock continuously until the given time. Nodes that were suspected
// before then of having voted for another lock count towards the majority again.
func (b *ballot) clearDoubts(until time.Time) {
	b.keyMissing = false
	for i := range b.nodes {
		if st := &b.nodes[i]; st.doubtSince.Before(until) {
			st.doubtSince = time.Time{}
		}
	}
}

// tallyExtension counts the answers to an extension, and returns the shortest lease among those that say yes.
//
// A node in doubt may have voted for a rival: some nodes lost the lock's key, the rival won those and this node, and
// only after the rival's release did the lock's delayed vote arrive. So a doubtful yes counts only once all nodes have
// answered and none has lost the key (G1; TestQuorumIgnoresNodesThatVotedForAnotherLockMeanwhile).
func (v *vote) tallyExtension() (yes, doubtful, no, undecided int, remaining time.Duration) {
	b := v.candidate.ballot
	remaining = clock.MaxTTL
	for i, a := range v.Answers {
		switch a.Verdict {
		case protocol.Yes:
			if b.nodes[i].doubtSince.IsZero() {
				yes++
			} else if !b.keyMissing {
				doubtful++
			}
			remaining = min(remaining, a.Remaining)
		case protocol.No:
			no++
		case protocol.Open:
			undecided++
		}
	}
	if undecided == 0 {
		yes, doubtful = yes+doubtful, 0
	}
	return yes, doubtful, no, undecided, remaining
}

// countExtension decides the vote on an extension if that can be done. A renewal that has failed still succeeds if a
// majority confirms it later: the retries have less time, and may need new connections.
func (be *Backend) countExtension(v *vote, now time.Time) {
	if v.decided && !v.countsLate {
		return
	}
	cand, need := v.candidate, be.majority
	yes, doubtful, no, undecided, remaining := v.tallyExtension()
	if yes >= need && !v.countsLate {
		cand.ballot.clearDoubts(v.Began)
	}
	switch {
	case v.extension.isCheck:
		v.decided = yes >= need || undecided == 0
	case yes >= need:
		v.decided, v.countsLate = true, false
		cand.LoseIfExpired(now) // a late extension never revives an expired lease
		cand.ExtensionEnded(v.extension.Extension, v.Began, remaining.Milliseconds(), nil, now)
	case v.countsLate: // the failure has been reported
	case no >= need:
		v.decided = true
		cand.ExtensionEnded(v.extension.Extension, v.Began, -1, nil, now)
	case yes+doubtful+undecided < need && no+undecided < need: // neither side can get a majority any more
		v.decided, v.countsLate = true, v.IsRenewal
		be.retryOrFailExtension(v, now)
	}
}

// retryOrFailExtension is called when it is unknown whether the lock has a majority. A caller's extension is retried
// within the lease; a renewal follows its own schedule.
func (be *Backend) retryOrFailExtension(v *vote, now time.Time) {
	ext, cand := v.extension, v.candidate
	ext.attempts++
	// As on one server, nodes that answer but are not ready are asked for as long as the caller waits.
	refused := slices.ContainsFunc(v.Answers, func(a quorum.Answer) bool { return protocol.Classify(a.Err).Refused() })
	mayRetry := ext.attempts < server.MaxAttempts || (refused && ext.IsWanted())
	tooLate := be.Closed() || !cand.isValid(now)
	if ext.IsRenewal || !mayRetry || tooLate {
		cand.ExtensionEnded(ext.Extension, v.Began, 0, v.noMajorityError(), now)
		return
	}
	be.Mu.After(pipeline.Backoff(ext.attempts), func() {
		if be.Closed() || cand.State() != lock.Held {
			cand.ExtensionEnded(ext.Extension, v.Began, 0, v.noMajorityError(), time.Now())
			return
		}
		be.voteOnExtension(ext)
	})
}
