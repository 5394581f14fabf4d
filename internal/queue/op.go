package queue

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// A kind is the purpose of a request. Each kind is a type of its own, listed at the end of this file. Its methods stand
// beside the feature that it serves.
type kind interface {
	// room returns an upper bound on the command's arguments. Making room for them later costs more than all the rest.
	room(o *op) int

	// command appends the command that carries out the request.
	command(o *op, args []any, manager any, have *protocol.Loaded) []any

	// tryAgain reports whether to resend a request whose failure has settled nothing, and prepares it to be resent. It
	// is called only while the manager is open.
	tryAgain(be *Backend, o *op, err error, now time.Time) bool

	// complete handles the answer. err is nil or redis.Nil, the error that Redis answered, or the failure after which
	// it is not tried again.
	complete(be *Backend, o *op, s *shard, err error, now time.Time)
}

// An op is one request to Redis on behalf of a lock. Every kind may be run
// again after a lost reply. An op belongs to its sender from submit until
// complete.
type op struct {
	pipeline.Entry[*op]
	server.Attempt

	kind    kind
	acquire acquireMode // of an opAcquire
	release releaseMode // of an opRelease
	yields  bool        // opRelease: of a key that lingers, or is meant to

	repeated bool // there were several copies: an answer may tell of what another one did
	follow   bool // it has to follow a redirection

	tokens int16 // releaseLinger: how many tokens it draws

	ticket *ticket // nil if the request is about a slot
	about  *slot   // that slot; for a ticket, the slot whose names were last sent

	as alias // of an acquire: what the ticket was called when the request was last sent

	extension lock.Extension // of an opExtend

	position int32 // from 1, among the requests that share its draw, or its call of free.lua or join.lua
	draw     *draw // opClaim: draws its token
	replicas int32 // how many replicas have confirmed it, or notAsked or notAllowed
}

// An acquireMode says what an opAcquire is for. Those from acquireJoin on wait in the queue if the key is taken.
type acquireMode uint8

const (
	acquireAsk     acquireMode = iota // takes the key if it is free, or finds that the ticket has it
	acquireTry                        // try.lua: stands in for a claim, for one attempt
	acquireJoin                       // takes a place in the queue, or confirms it
	acquireRecheck                    // asks for the state of the line, for all local waiters
	acquireRejoin                     // restores a place that the queue has lost
)

// joins reports whether the request waits in the queue if the key is taken.
func (o *op) joins() bool { return o.acquire >= acquireJoin }

// A releaseMode says how an opRelease gives the key back.
type releaseMode uint8

const (
	releaseScript  releaseMode = iota // release.lua, which can do all that the others decline
	releaseFree                       // free.lua: nobody is known to wait
	releaseMinHold                    // rest.lua: the key stays taken for a while, see minhold.go
	releaseLinger                     // linger.lua: the key stays with the manager for a moment, see linger.go
	releasePlain                      // plain commands, because Redis refuses scripts: see releasePlainly
)

// An obstacle is why a release may need another mode.
type obstacle uint8

const (
	wantedHere  obstacle = iota // a local caller wants the key by now
	valueSpared                 // the key may be another holder's: see op.spares
	sentAgain                   // an earlier attempt may still run, so nobody else may get the owner value
	declined                    // the script has not given the key back
	denied                      // the user may not run the script
)

// fallBack changes the mode of a release, if the obstacle stands in its way.
func (o *op) fallBack(why obstacle) {
	switch lingers := o.release == releaseLinger; {
	case why == denied:
		o.release = releasePlain
	case why == wantedHere && lingers:
		o.release = releaseFree
	case why == declined, why == sentAgain && lingers, why == valueSpared && !lingers:
		o.release = releaseScript
	}
}

// acquires reports whether the request is meant to make a caller the holder.
func (o *op) acquires() bool { return o.kind == opClaim || o.kind == opAcquire }

// extends reports whether the request prolongs a lease.
func (o *op) extends() bool { return o.kind == opExtend }

// slot returns the slot of the request's keys.
func (o *op) slot() *slot {
	if o.ticket == nil {
		return o.about
	}
	return o.ticket.line.slot
}

// IsUrgent reports whether anybody else waits, or may wait, for the outcome.
func (o *op) IsUrgent() bool {
	return o.kind != opClaim && o.release != releaseFree && o.release != releaseLinger
}

// GoesFirst reports whether the request is sent before others. No lease should end because its extension waits behind
// thousands of requests.
// With WithReplicas, that is true of all but acquires, as only those wait for replicas: see pipeline.Limits.Blocking.
func (o *op) GoesFirst() bool {
	return o.kind == opExtend || !o.acquires() && o.slot().backend.opts.Replicas > 0
}

// err returns what went wrong with the op's commands, redis.Nil included.
func (o *op) err() error {
	if err := o.Cmd.Err(); err != nil || o.kind != opClaim {
		return err
	}
	return o.draw.cmd.Err()
}

// token returns the fencing token that a claim has drawn.
func (o *op) token() (int64, bool) {
	last, ok := protocol.AsInt(o.draw.cmd.Val())
	return last - int64(o.draw.n-int(o.position)), ok
}

// hasRecreatedFence reports whether the fence was lost and INCRBY has created one that is far too low.
func (o *op) hasRecreatedFence() bool {
	token, ok := o.token()
	return ok && token <= o.draw.floor
}

// wasRepeated notes that Redis may carry out more than one copy of the request.
func (o *op) wasRepeated() {
	o.Uncertain, o.repeated = true, true
	if o.acquires() {
		o.ticket.status.SentAgain(o.joins())
	}
}

// halfDone reports whether the request is a claim that set the key and failed to draw a token.
func (o *op) halfDone() bool {
	return o.kind == opClaim && o.Cmd.Cmd != nil && o.Cmd.Err() == nil && o.err() != nil
}

var (
	opClaim   kind = &claims{}   // plain SET NX and a token: for a key thought to be free
	opAcquire kind = &acquires{} // acquire.lua, or try.lua, or join.lua, or resume.lua
)

type (
	claims   struct{ awaited }
	acquires struct{ awaited }
	awaited  struct{} // what they have in common
)

var opRelease kind = &releases{} // release.lua, or free.lua where nobody is known to wait, or rest.lua, or linger.lua

type releases struct{}

var opExtend kind = &extensions{} // extend.lua

type extensions struct{}

var opProbe kind = &probes{} // probe.lua

type probes struct{}

var opRaise kind = &raises{} // raise.lua by itself

type raises struct{}

// A raise is a call of raise.lua, ahead of the claims that draw from the fence.
type raise struct {
	slot  *slot
	cmd   pipeline.Command
	floor int64 // the fence is above this when the claims draw
}

// A draw is the INCRBY that draws the tokens of several claims. It comes after them, so each claim either has the key
// by then or will not use its token.
type draw struct {
	slot  *slot
	n     int // tokens
	cmd   pipeline.Command
	raise *raise // precedes the claims; may be nil
	floor int64  // the fence was above this when they drew
}

// unanswered reports whether the draw got no answer. It may then have run and recreated a lost fence.
func (d *draw) unanswered() bool { return protocol.Classify(d.cmd.Err()) == protocol.Unanswered }

// These values take the place of a number of replicas.
const (
	notAsked   = -1
	notAllowed = -2 // Redis refuses WAIT, for good
)

// submit hands over an op to be sent once the caller releases the mutex with Exit. Ops that are submitted together are
// therefore sent together, and in order.
func (be *Backend) submit(o *op) { be.shardOf(o.slot()).Submit(o) }

// askUntil calls ask repeatedly in a new goroutine until heard returns false. It calls ask without the mutex and heard
// with it. Because a connection may have gone silent, the first attempt has patience to get an answer, and each later
// one twice as long as the one before.
func (be *Backend) askUntil(s *shard, patience time.Duration, ask func(patience time.Duration) (any, error), heard func(sent time.Time, v any, err error) (again bool)) {
	be.Running.Go(func() { // so that Close joins it
		var v any
		var sent time.Time
		pipeline.Retry(context.Background(), s.Client, func(attempts int) (err error) {
			sent = time.Now()
			v, err = ask(min(pipeline.MaxAnswerTime, min(pipeline.MaxAnswerTime, patience)<<min(attempts, 10)))
			return err
		}, func(o pipeline.Outcome) (time.Duration, bool) {
			be.Mu.Lock()
			again, sendRest := heard(sent, v, o.Err), be.SendRest
			be.Exit()
			if !again && sendRest != nil { // nobody else sends the requests that heard submitted
				sendRest()
			}
			return o.Backoff(), again
		})
	})
}

// request sends one command to the slot's server: see pipeline.Send. It is called without the mutex.
func (be *Backend) request(sl *slot, patience time.Duration, args []any) (any, error) {
	return pipeline.Send(be.clientFor(sl), patience, args)
}

// clientFor returns the client of the slot's server. It is called without the mutex.
func (be *Backend) clientFor(sl *slot) redis.UniversalClient {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	return be.shardOf(sl).Client
}
