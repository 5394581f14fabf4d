package queue

import (
	"math/rand/v2"
	"time"

	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// The wait of the restart guard begins with the first check after the loss. This file makes checks that no caller has
// asked for, so that it begins early. No guarantee depends on them.

const (
	// checkEvery is how often a manager checks one marker.
	checkEvery = 10 * time.Second

	// sweepChunk is how many slots a sweep checks at a time, which takes Redis a few ms.
	sweepChunk = 256
)

var opCheck kind = &checks{} // history.lua by itself

type checks struct{}

func (*checks) maxArgs(*op) int { return 6 }

func (*checks) command(o *op, args []any, _ any, loaded *protocol.Loaded) []any {
	return o.target.history().Append(args, loaded)
}

func (*checks) shouldRetry(_ *Backend, o *op, _ error, _ time.Time) bool {
	return o.Attempts < server.MaxAttempts
}

func (*checks) complete(be *Backend, o *op, s *shard, err error, now time.Time) {
	var reply any
	if err == nil {
		reply = o.Cmd.Val()
	}
	s.readCheck(&check{slot: o.target}, reply, err, o.Sent, now)
	be.guard.pending--
	be.continueSweep()
}

// startGuard makes the first check. It is called without the mutex.
func (be *Backend) startGuard() {
	be.Mu.Lock()
	defer be.Exit()
	be.guard.timer = be.Mu.After(0, be.checkPeriodically)
}

// checkPeriodically checks the one marker, or that of a random slot.
func (be *Backend) checkPeriodically() {
	if be.Closed() || be.ClientErr != nil {
		return
	}
	be.guard.timer.Reset(checkEvery)
	if be.guard.pending == 0 {
		be.checkSlot(rand.N[uint16](protocol.Slots))
	}
}

func (be *Backend) checkSlot(number uint16) {
	be.guard.pending++
	be.submit(&op{kind: opCheck, target: be.slotOf(protocol.SlotTag(number))})
}

// sweepIfFirst is called when a slot's marker was new, so that those of other slots may be missing too. The first manager
// to notice that checks all slots.
func (be *Backend) sweepIfFirst(s *shard, now time.Time) {
	g, pause := &be.guard, min(be.opts.Guard, checkEvery)
	if g.unswept > 0 || g.pending > 1 || now.Sub(g.sweepAt) < pause || be.Closed() {
		return
	}
	g.sweepAt = now
	claim := protocol.Claim{Key: protocol.SweepKey, Value: be.ID, TTL: pause.Milliseconds()}.Append(nil)
	be.retryInBackground(s, pipeline.StallAfter, func(timeout time.Duration) (any, error) {
		return pipeline.Send(be.client, timeout, claim)
	}, func(_ time.Time, _ any, err error) bool {
		if protocol.Classify(err) != protocol.Empty { // in doubt, sweep
			g.unswept = protocol.Slots
			be.continueSweep()
		}
		return false
	})
}

// continueSweep checks the next slots, once the previous ones are done.
func (be *Backend) continueSweep() {
	if g := &be.guard; g.pending == 0 && !be.Closed() && be.ClientErr == nil {
		for range min(g.unswept, sweepChunk) {
			g.unswept--
			be.checkSlot(uint16(g.unswept))
		}
	}
}
