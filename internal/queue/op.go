package queue

import (
	"time"

	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// A kind is what a request is for. Each is a type of its own, which stands beside what it is about: so a new one is a
// new file. Whoever calls a method holds the manager's mutex.
type kind interface {
	// room returns how many arguments the command has, or some more: to make room for them later costs more than all else.
	room(o *op) int

	// command appends the command that carries out the request.
	command(o *op, args []any, manager any, have *protocol.Loaded) []any

	// tryAgain decides whether a request that has failed, unsettled, is sent once more, and prepares it for that. The
	// manager is open.
	tryAgain(k *Keeper, o *op, err error, now time.Time) bool

	// complete takes in the answer. err is nil or redis.Nil, the error that Redis answered, or the failure after which it is
	// not tried again.
	complete(k *Keeper, o *op, s *shard, err error, now time.Time)
}

// An op is one request to Redis on behalf of a lock. Every kind may be run
// again after a lost reply. An op belongs to its sender from submit until
// complete.
type op struct {
	pipeline.Entry[*op]
	server.Attempt

	kind   kind
	simple bool // opRelease: nobody is known to wait, free.lua may do
	join   bool // opAcquire: wait in the line
	look   bool // opAcquire: looks after the line, for all who wait here
	rejoin bool // opAcquire: part of a rejoin
	plain  bool // opRelease: was done by plain commands
	rests  bool // opRelease: the key is to stay taken for a while, see minhold.go
	keeps  bool // opRelease: the key is to stay with the manager for a moment, see linger.go
	yields bool // opRelease: of a key that has stayed

	repeated bool // there were several copies: an answer may tell of what another one did
	follow   bool // it has to follow a redirection

	lock  *ticket // nil: it is about no lock, but about the slot
	about *slot   // of such a one

	ttl    time.Duration // of an extension
	answer chan error    // of an extension that a caller asks for: buffered, gets the outcome

	place    int   // its number among those, from 1; of a claim: among those that draw together; of one that keeps the key: how many tokens are drawn
	draw     *draw // opClaim: of the token
	replicas int   // that have confirmed it, or notAsked
}

// acquires tells the kinds for which a caller waits to become the holder.
func (o *op) acquires() bool { return o.kind == opClaim || o.kind == opAcquire }

// extends reports whether the request prolongs a lease.
func (o *op) extends() bool { return o.kind == opExtend }

// slot returns where the keys are that the request is about.
func (o *op) slot() *slot {
	if o.lock == nil {
		return o.about
	}
	return o.lock.line.slot
}

// IsUrgent reports whether others wait for the outcome, or may.
func (o *op) IsUrgent() bool { return o.kind != opClaim && !o.simple && !o.keeps }

// GoesFirst reports whether it is sent before others: no lease should end behind what thousands ask for.
func (o *op) GoesFirst() bool { return o.kind == opExtend }

// err returns what went wrong with the op's commands, redis.Nil included.
func (o *op) err() error {
	if err := o.Cmd.Err(); err != nil || o.kind != opClaim {
		return err
	}
	return o.draw.cmd.Err()
}

// token returns what a claim has drawn.
func (o *op) token() (int64, bool) {
	last, ok := protocol.AsInt(o.draw.cmd.Val())
	return last - int64(o.draw.n-o.place), ok
}

// hasBegunFence tells that the fence was lost, and that INCRBY has begun one far too low.
func (o *op) hasBegunFence() bool {
	token, ok := o.token()
	return ok && token <= o.draw.floor
}

// wasRepeated notes that Redis may carry out more than one copy of the request.
func (o *op) wasRepeated() {
	o.Uncertain, o.repeated = true, true
	if o.acquires() {
		o.lock.copied = true
	}
	if o.join {
		o.lock.joinRepeated = true
	}
}

// halfDone tells a claim that set the key and failed to draw a token.
func (o *op) halfDone() bool { return o.kind == opClaim && o.Cmd.Err() == nil && o.err() != nil }
