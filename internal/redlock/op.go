package redlock

import (
	"time"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// This file defines the requests to one node. The answers of all nodes are evaluated in vote.go, extension_vote.go and
// release.go.

// A kind is the type of a request: vote, confirmation, extension or release.
type kind interface {
	// command appends the command that carries out the request.
	command(o *op, args []any, have *protocol.Loaded) []any

	// tryAgain reports whether an open manager resends the request after an inconclusive attempt.
	tryAgain(be *Backend, o *op, err error, now time.Time) bool

	// complete handles the answer, or the failure after which the request is given up.
	complete(be *Backend, o *op, n *node, err error, now time.Time)
}

// An op is one request to one node.
type op struct {
	pipeline.Entry[*op]
	server.Attempt

	kind      kind
	candidate *candidate
	vote      *vote // the vote that the request belongs to; nil for a release
	node      int   // index in Backend.Servers
	value     any   // the owner value to send; the lock may have a new one by now
	goesFirst bool  // an extension that may skip the queue, as its lock has no request in flight
	restores  bool  // a vote for a lock that is held already: see restore.go

	superseded bool // the request counts as failed, although it is in flight: see node.supersede
}

// maxArgs is the maximum number of arguments of a command.
const maxArgs = 16

// IsUrgent returns true, because a vote may be waiting for any request.
func (o *op) IsUrgent() bool { return true }

// GoesFirst reports whether the request is sent before those of other locks. No lease should end because its extension
// waits behind thousands of votes. The requests of one lock reach a node in the order in which they were made.
func (o *op) GoesFirst() bool { return o.goesFirst }

var (
	opVote        kind = &votes{}          // vote.lua
	opConfirm     kind = &confirmations{}  // confirm.lua
	opNodeExtend  kind = &nodeExtensions{} // extend.lua
	opNodeRelease kind = &nodeReleases{}   // retract.lua
	opFollowUp    kind = &followUps{}      // retract.lua, for a vote that may have run after its release
)

type (
	votes          struct{}
	confirmations  struct{}
	nodeExtensions struct{}
	nodeReleases   struct{}
	followUps      struct{ nodeReleases }
)

func (*votes) command(o *op, args []any, have *protocol.Loaded) []any {
	cand, ln, waits, polls := o.candidate, o.candidate.line, any(""), false
	if !cand.Try {
		// The manager omits its id while it holds the key. The id would hide the other managers that want the key, as a
		// node remembers only the last manager that it refused.
		if ln.Holder == nil {
			waits = ln.backend.idArg
		}
		polls = ln.backend.mustPoll(ln, time.Now())
	}
	ttl := o.vote.ttlArg
	if remaining := cand.ValidUntil.Sub(o.Sent); cand.State() == lock.Held { // expire together with the other nodes
		ttl = max(remaining+ln.backend.Drift(max(remaining, cand.TTL)), 0).Milliseconds() + 1
	}
	var now time.Time
	if ln.backend.Opts.Poll > 0 {
		now = o.Sent
	}
	return protocol.Vote{
		Now:  now,
		Lock: cand.Key, Key: ln.lockArg, Value: o.value, Fence: ln.backend.fence, TTL: ttl, Token: o.vote.Token,
		MinUptime: ln.backend.minUptime, Waits: waits, Polls: polls, Foreign: cand.HasChosenValue() && !o.Uncertain,
	}.Append(args, have)
}

func (*confirmations) command(o *op, args []any, have *protocol.Loaded) []any {
	ln := o.candidate.line
	return protocol.Confirm{Key: ln.lockArg, Fence: ln.backend.fence, Value: o.value, Token: o.vote.Token}.Append(args, have)
}

func (*nodeExtensions) command(o *op, args []any, have *protocol.Loaded) []any {
	cand, ext := o.candidate, o.vote.extension
	ttl := cand.ExtensionTTL(ext.Extension, o.Sent)
	if ext.isCheck {
		ttl = max(cand.ValidUntil.Sub(o.Sent), time.Millisecond)
	}
	return protocol.Extend{Key: cand.line.lockArg, Value: cand.valueArg, TTL: ttl}.Append(args, have)
}

func (*nodeReleases) command(o *op, args []any, have *protocol.Loaded) []any {
	cand := o.candidate
	return protocol.Retract{
		Key: cand.line.lockArg, Value: o.value, Foreign: cand.HasChosenValue() && cand.IsReleaseObsolete(o.Since, o.Sent),
	}.Append(args, have)
}

// Votes and confirmations are not resent. The node counts as not having answered, and a waiter votes again anyway.
//
// The exception is a vote with a chosen value whose connection was closed. Its release might take the next closed
// connection, and then the node could not vote for that value for a minute: see ballot.excludes.

func (*votes) tryAgain(_ *Backend, o *op, err error, _ time.Time) bool {
	isException := o.candidate.HasChosenValue() && o.Failure == protocol.Unanswered && !protocol.IsTimeout(err)
	return isException && !o.vote.decided && o.Attempts < server.MaxAttempts
}

func (*confirmations) tryAgain(*Backend, *op, error, time.Time) bool { return false }

// Nobody waits for a follow-up, and the next one replaces it.

func (*followUps) tryAgain(*Backend, *op, error, time.Time) bool   { return false }
func (*followUps) complete(*Backend, *op, *node, error, time.Time) {}

func (*nodeExtensions) tryAgain(_ *Backend, o *op, _ error, now time.Time) bool {
	return o.candidate.isValid(now) && o.Attempts < server.MaxAttempts && o.ShouldRetry()
}

func (*nodeReleases) tryAgain(be *Backend, o *op, err error, now time.Time) bool {
	st := &o.candidate.ballot.nodes[o.node]
	st.releaseErr = err
	if o.Attempts < o.ReleaseAttempts() {
		return true
	}
	st.release = releaseFailed
	be.countReleases(o.candidate)
	return o.candidate.MayBeInRedis(o.Since, now)
}

func (*votes) complete(be *Backend, o *op, n *node, err error, now time.Time) {
	o.clearInFlight()
	be.onVoteReply(o, n, err, now)
	be.afterReply(o)
}

func (*confirmations) complete(be *Backend, o *op, _ *node, err error, now time.Time) {
	o.clearInFlight()
	be.onConfirmReply(o, err, now)
	be.afterReply(o)
}

func (*nodeReleases) complete(be *Backend, o *op, _ *node, err error, _ time.Time) {
	o.clearInFlight()
	be.onReleaseReply(o, err)
	be.afterReply(o)
}

func (*nodeExtensions) complete(be *Backend, o *op, _ *node, err error, now time.Time) {
	be.onExtendReply(o, err, now)
	if o.vote.extension.isCheck {
		be.loseAfterCheck(o.candidate)
	} else {
		be.loseIfNoMajority(o.candidate)
	}
}

// clearInFlight records that a vote, confirmation or release has been answered or given up.
func (o *op) clearInFlight() {
	st := &o.candidate.ballot.nodes[o.node]
	base.Assert(st.op == o, "a node has one vote, confirmation or release of a lock in flight")
	st.op = nil
}

// afterReply sends a lock's next request to a node that has answered the previous one.
func (be *Backend) afterReply(o *op) {
	be.sendNext(o.candidate, o.node)
	be.countReleases(o.candidate)
	be.loseIfNoMajority(o.candidate)
	be.trackRestore(o.candidate)
}

// loseIfNoMajority marks a held lock as lost if too few nodes have it. Answers count even after their vote was decided.
func (be *Backend) loseIfNoMajority(cand *candidate) {
	if cand.State() == lock.Held && cand.ballot.isLost(be.majority) {
		cand.Lose(errs.ErrTakenAway)
	}
}
