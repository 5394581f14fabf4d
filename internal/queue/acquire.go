package queue

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// The requests by which a lock is acquired. What follows from their answers stands in answer.go.

var (
	opClaim   kind = &claims{}   // plain SET NX and a token: for a key thought to be free
	opAcquire kind = &acquires{} // acquire.lua, or resume.lua
)

type (
	claims   struct{ awaited }
	acquires struct{ awaited }
	awaited  struct{} // what they have in common
)

func (*claims) room(*op) int { return 6 }

func (*acquires) room(o *op) int {
	if o.lock.IsShared() || o.lock.HasChosenValue() {
		return 18
	}
	return 16 // which a batch has room for by itself
}

func (*claims) command(o *op, args []any, _ any, _ *protocol.Loaded) []any {
	l := o.lock
	return protocol.Claim{Key: l.line.lockArg, Value: l.valueArg, TTL: l.ttlArg()}.Append(args)
}

func (*acquires) command(o *op, args []any, manager any, have *protocol.Loaded) []any {
	l, ln := o.lock, o.lock.line
	if l.Options.Resumes != "" {
		return protocol.Resume{Keys: ln.scriptKeys(), Had: l.Options.Resumes, Value: l.valueArg, TTL: l.ttlArg()}.Append(args, have)
	}
	score := any("")
	if l.score != 0 {
		score = l.score
	} else if o.Uncertain || l.joined {
		score = "?"
	}
	return protocol.Acquire{
		Keys: ln.scriptKeys(), Value: l.valueArg, TTL: l.ttlArg(), Join: o.join,
		Manager: manager, Grants: ln.slot.grants, Seq: l.Seq, Score: score, Foreign: !l.mayOwn(), Kind: l.Kind(),
	}.Append(args, have)
}

// tryAgain: somebody still waits for it, who is not to be told yet. One who stands in the line waits for Redis to
// come back.
func (awaited) tryAgain(_ *Keeper, o *op, _ error, now time.Time) bool {
	l := o.lock
	return l.State() == lock.Waiting && (l.joined || o.Attempts < server.MaxAttempts || o.maySoonBeServed(now))
}

func (*claims) complete(m *Keeper, o *op, _ *shard, err error, now time.Time) {
	o.hasLanded()
	m.claimed(o, err, now)
	m.goOn(o, now)
}

func (*acquires) complete(m *Keeper, o *op, s *shard, err error, now time.Time) {
	o.hasLanded()
	m.acquired(o, s, err, now)
	m.goOn(o, now)
}

// hasLanded: no acquire of the lock is under way any more.
func (o *op) hasLanded() {
	l, ln := o.lock, o.lock.line
	l.inFlight = false
	if l.Try {
		ln.trying--
	} else {
		ln.acquiring--
		ln.claiming = ln.claiming && ln.acquiring > 0
	}
}

// goOn does what had to wait for the answer to an acquire.
func (m *Keeper) goOn(o *op, now time.Time) {
	l, ln := o.lock, o.lock.line
	if l.State() == lock.Leaving && !l.inFlight && !l.releasing {
		m.cleanUp(l)
	}
	if !m.Closed {
		m.tend(ln, o.look, now)
	}
	m.tidy(ln, now)
}
