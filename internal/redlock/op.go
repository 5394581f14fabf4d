package redlock

import (
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// This file defines the requests to one node. The answers of all nodes are evaluated in vote.go, extension_vote.go and
// release.go.

// A kind is what a request is for. Each kind is a type of its own.
type kind interface {
	// command appends the command that carries out the request.
	command(o *op, args []any, manager any, have *protocol.Loaded) []any

	// tryAgain reports whether an open manager sends the request once more after an attempt that settled nothing.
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
	vote      *vote // the vote that it is part of; nil for a release
	node      int   // index in Backend.Servers
	value     any   // the owner value, which may not be the lock's any more
	first     bool  // an extension that can overtake no request of its own lock
	restores  bool  // a vote for a lock that is held already: see restore.go
}

// maxArgs is how many arguments a command has at most.
const maxArgs = 16

// IsUrgent returns true, because a vote may be waiting for any request.
func (o *op) IsUrgent() bool { return true }

// GoesFirst reports whether the request is sent before those of other locks. No lease should end because its extension
// waits behind thousands of votes. The requests of one lock reach a node in the order in which they were made.
func (o *op) GoesFirst() bool { return o.first }

var (
	opVote        kind = &votes{}          // vote.lua
	opConfirm     kind = &confirmations{}  // confirm.lua
	opNodeExtend  kind = &nodeExtensions{} // extend.lua
	opNodeRelease kind = &nodeReleases{}   // retract.lua
)

type (
	votes          struct{}
	confirmations  struct{}
	nodeExtensions struct{}
	nodeReleases   struct{}
)

func (*votes) command(o *op, args []any, manager any, have *protocol.Loaded) []any {
	cand, ln, waits, polls := o.candidate, o.candidate.line, any(""), false
	if !cand.Try {
		// A manager is not its own rival. Naming it while the key is held here would hide the real rivals, because only
		// the last one that was refused is remembered.
		if ln.Holder == nil {
			waits = manager
		}
		polls = cand.line.backend.polls(ln, time.Now())
	}
	ttl := o.vote.ttlArg
	if remaining := cand.ValidUntil.Sub(o.Sent); cand.State() == lock.Held { // the key is to end with those of the other nodes
		ttl = max(remaining+cand.line.backend.Drift(max(remaining, cand.TTL)), 0).Milliseconds() + 1
	}
	var now time.Time
	if cand.line.backend.Opts.Poll > 0 {
		now = o.Sent
	}
	return protocol.Vote{
		Now:  now,
		Lock: cand.Key, Key: ln.lockArg, Value: o.value, Fence: ln.backend.fence, TTL: ttl, Token: o.vote.Token,
		MinUptime: cand.line.backend.minUptime, Waits: waits, Polls: polls, Foreign: cand.HasChosenValue() && !o.Uncertain,
	}.Append(args, have)
}

func (*confirmations) command(o *op, args []any, _ any, have *protocol.Loaded) []any {
	ln := o.candidate.line
	return protocol.Confirm{Key: ln.lockArg, Fence: ln.backend.fence, Value: o.value, Token: o.vote.Token}.Append(args, have)
}

func (*nodeExtensions) command(o *op, args []any, _ any, have *protocol.Loaded) []any {
	cand, ext := o.candidate, o.vote.extension
	ttl := cand.ExtensionTTL(ext.Extension, o.Sent)
	if ext.isCheck {
		ttl = max(cand.ValidUntil.Sub(o.Sent), time.Millisecond)
	}
	return protocol.Extend{Key: cand.line.lockArg, Value: cand.valueArg, TTL: ttl}.Append(args, have)
}

func (*nodeReleases) command(o *op, args []any, _ any, have *protocol.Loaded) []any {
	cand := o.candidate
	return protocol.Retract{
		Key: cand.line.lockArg, Value: o.value, Foreign: cand.HasChosenValue() && cand.HasOutlived(o.Since, o.Sent),
	}.Append(args, have)
}

// A node that fails to vote or to confirm counts as not having answered. A waiter will vote again anyway.

func (*votes) tryAgain(*Backend, *op, error, time.Time) bool         { return false }
func (*confirmations) tryAgain(*Backend, *op, error, time.Time) bool { return false }

func (*nodeExtensions) tryAgain(_ *Backend, o *op, _ error, now time.Time) bool {
	return o.candidate.State() == lock.Held && now.Before(o.candidate.ValidUntil) && o.Attempts < server.MaxAttempts && o.IsNeeded()
}

func (*nodeReleases) tryAgain(be *Backend, o *op, err error, now time.Time) bool {
	st := &o.candidate.ballot.nodes[o.node]
	st.err = err
	if o.Attempts < o.ReleaseAttempts() {
		return true
	}
	st.freed = releaseFailed
	be.countReleases(o.candidate)
	return o.candidate.MayBeLeased(o.Since, now)
}

func (*votes) complete(be *Backend, o *op, n *node, err error, now time.Time) {
	o.candidate.ballot.nodes[o.node].op = nil
	be.nodeVoted(o, n, err, now)
	be.nodeAnswered(o)
}

func (*confirmations) complete(be *Backend, o *op, _ *node, err error, now time.Time) {
	o.candidate.ballot.nodes[o.node].op = nil
	be.nodeConfirmed(o, err, now)
	be.nodeAnswered(o)
}

func (*nodeReleases) complete(be *Backend, o *op, _ *node, err error, _ time.Time) {
	o.candidate.ballot.nodes[o.node].op = nil
	be.nodeReleased(o, err)
	be.nodeAnswered(o)
}

func (*nodeExtensions) complete(be *Backend, o *op, _ *node, err error, now time.Time) {
	be.nodeExtended(o, err, now)
	if o.vote.extension.isCheck {
		be.loseAfterCheck(o.candidate)
	} else {
		be.checkMajority(o.candidate)
	}
}

// nodeAnswered sends a lock's next request to a node that has answered the previous one.
func (be *Backend) nodeAnswered(o *op) {
	be.proceed(o.candidate, o.node)
	be.countReleases(o.candidate)
	be.checkMajority(o.candidate)
	be.track(o.candidate)
}

// checkMajority checks that the lock still has a majority: answers count even after their vote was decided.
func (be *Backend) checkMajority(cand *candidate) {
	if cand.State() == lock.Held && cand.ballot.isLost(be.majority) {
		cand.Lose(errs.ErrTakenAway)
	}
}
