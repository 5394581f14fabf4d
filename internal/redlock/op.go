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
	tryAgain(k *Backend, o *op, err error, now time.Time) bool

	// complete handles the answer, or the failure after which the request is given up.
	complete(k *Backend, o *op, s *node, err error, now time.Time)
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
	t, ln, waits, polls := o.candidate, o.candidate.line, any(""), false
	if !t.Try {
		// A manager is not its own rival. Naming it while the key is held here would hide the real rivals, because only
		// the last one that was refused is remembered.
		if ln.Holder == nil {
			waits = manager
		}
		polls = t.line.backend.polls(ln, time.Now())
	}
	ttl := o.vote.ttlArg
	if remaining := t.ValidUntil.Sub(o.Sent); t.State() == lock.Held { // the key is to end with those of the other nodes
		ttl = max(remaining+t.line.backend.Drift(max(remaining, t.TTL)), 0).Milliseconds() + 1
	}
	var now time.Time
	if t.line.backend.Opts.Poll > 0 {
		now = o.Sent
	}
	return protocol.Vote{
		Now:  now,
		Lock: t.Key, Key: ln.lockArg, Value: o.value, Fence: ln.backend.fence, TTL: ttl, Token: o.vote.Token,
		MinUptime: t.line.backend.minUptime, Waits: waits, Polls: polls, Foreign: t.HasChosenValue() && !o.Uncertain,
	}.Append(args, have)
}

func (*confirmations) command(o *op, args []any, _ any, have *protocol.Loaded) []any {
	ln := o.candidate.line
	return protocol.Confirm{Key: ln.lockArg, Fence: ln.backend.fence, Value: o.value, Token: o.vote.Token}.Append(args, have)
}

func (*nodeExtensions) command(o *op, args []any, _ any, have *protocol.Loaded) []any {
	t, ttl := o.candidate, o.vote.extension.ttl
	if e := o.vote.extension; e.isCheck {
		ttl = max(t.ValidUntil.Sub(o.Sent), time.Millisecond)
	} else if e.answer == nil {
		ttl = t.RenewalTTL(o.Sent)
	}
	return protocol.Extend{Key: t.line.lockArg, Value: t.valueArg, TTL: ttl}.Append(args, have)
}

func (*nodeReleases) command(o *op, args []any, _ any, have *protocol.Loaded) []any {
	t := o.candidate
	return protocol.Retract{
		Key: t.line.lockArg, Value: o.value, Foreign: t.HasChosenValue() && t.HasOutlived(o.Since, o.Sent),
	}.Append(args, have)
}

// A node that fails to vote or to confirm counts as not having answered. A waiter will vote again anyway.

func (*votes) tryAgain(*Backend, *op, error, time.Time) bool         { return false }
func (*confirmations) tryAgain(*Backend, *op, error, time.Time) bool { return false }

func (*nodeExtensions) tryAgain(_ *Backend, o *op, _ error, now time.Time) bool {
	return o.candidate.State() == lock.Held && now.Before(o.candidate.ValidUntil) && o.Attempts < server.MaxAttempts && o.IsNeeded()
}

func (*nodeReleases) tryAgain(k *Backend, o *op, err error, now time.Time) bool {
	st := &o.candidate.ballot.nodes[o.node]
	st.err = err
	if o.Attempts < o.ReleaseAttempts() {
		return true
	}
	st.freed = releaseFailed
	k.countReleases(o.candidate)
	return o.candidate.MayBeLeased(o.Since, now)
}

func (*votes) complete(k *Backend, o *op, s *node, err error, now time.Time) {
	o.candidate.ballot.nodes[o.node].op = nil
	k.nodeVoted(o, s, err, now)
	k.nodeAnswered(o)
}

func (*confirmations) complete(k *Backend, o *op, _ *node, err error, now time.Time) {
	o.candidate.ballot.nodes[o.node].op = nil
	k.nodeConfirmed(o, err, now)
	k.nodeAnswered(o)
}

func (*nodeReleases) complete(k *Backend, o *op, _ *node, err error, _ time.Time) {
	o.candidate.ballot.nodes[o.node].op = nil
	k.nodeReleased(o, err)
	k.nodeAnswered(o)
}

func (*nodeExtensions) complete(k *Backend, o *op, _ *node, err error, now time.Time) {
	k.nodeExtended(o, err, now)
	if o.vote.extension.isCheck {
		k.loseAfterCheck(o.candidate)
	} else {
		k.checkMajority(o.candidate)
	}
}

// nodeAnswered sends a lock's next request to a node that has answered the previous one.
func (k *Backend) nodeAnswered(o *op) {
	k.proceed(o.candidate, o.node)
	k.countReleases(o.candidate)
	k.checkMajority(o.candidate)
	k.track(o.candidate)
}

// checkMajority checks that the lock still has a majority: answers count even after their vote was decided.
func (k *Backend) checkMajority(t *candidate) {
	if t.State() == lock.Held && t.ballot.isLost(k.majority) {
		t.Lose(errs.ErrTakenAway)
	}
}
