package queue

import (
	"math/rand/v2"
	"time"

	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// This file has the restart guard's checks that are sent without an acquire. They start the guard's pause early, and keep
// a try from taking over a lock that it cannot use. The guard's guarantee (G22) depends on none of them.

// checkInterval is how often a manager checks one of the restart guard's markers.
const checkInterval = 10 * time.Second

var opCheck kind = &checks{} // history.lua, sent without an acquire

type checks struct{}

func (*checks) maxArgs(*op) int { return 6 }

func (*checks) command(o *op, args []any, _ any, loaded *protocol.Loaded) []any {
	return o.target.history().Append(args, loaded)
}

func (*checks) shouldRetry(_ *Backend, o *op, _ error, _ time.Time) bool {
	return o.Attempts < server.MaxAttempts
}

func (*checks) complete(_ *Backend, o *op, s *shard, err error, now time.Time) {
	done := o.check.done
	if done == nil { // a late reply to a check that was given up
		return
	}
	o.check.done = nil
	var reply any
	if err == nil {
		reply = o.Cmd.Val()
	}
	s.readCheck(o.check, reply, err, o.Sent, now)
	done()
}

// submitCheck submits a check of the restart guard as a request of its own.
func (be *Backend) submitCheck(c *check) { be.submit(&op{kind: opCheck, target: c.slot, check: c}) }

// takeOver sends the acquire of a ticket that resumes or steals a lock. A try checks the restart guard first: if the guard
// held it back, the try would fail after it has ended the other holder's lock.
func (be *Backend) takeOver(t *ticket) {
	if !be.guarded() || !t.Try {
		be.acquire(t, acquireNoWait)
		return
	}
	c, resume := &check{slot: t.line.slot}, be.holdBack(t)
	c.done = func() {
		resume(func() {
			if c.showsUnsupportedServer() {
				t.Abandon(c.err)
			} else if !t.failsByGuard() {
				be.acquire(t, acquireNoWait)
			}
		})
	}
	be.submitCheck(c)
}

// startGuard makes the restart guard's first check. It is called without the mutex.
func (be *Backend) startGuard() {
	be.Mu.Lock()
	defer be.Exit()
	be.guard.timer = be.Mu.After(0, be.checkPeriodically)
}

// checkPeriodically checks the restart guard's marker; in a cluster, the marker of a random slot.
func (be *Backend) checkPeriodically() {
	if be.Closed() || be.ClientErr != nil {
		return
	}
	be.guard.timer.Reset(checkInterval)
	if be.guard.pending == 0 {
		first := rand.N(protocol.Slots)
		be.checkSlots(first, first+1)
	}
}

// checkSlots checks the markers of a range of slots. Each master gets its checks through its own pipeline.
func (be *Backend) checkSlots(from, to int) {
	done := func() { be.guard.pending-- }
	for number := from; number < to; number++ {
		sl := &slot{backend: be} // a temporary slot, not added to the backend's index
		if be.hasSlotMarkers() {
			sl.key = protocol.SlotTag(uint16(number))
		}
		be.guard.pending++
		be.submitCheck(&check{slot: sl, done: done})
	}
}

// sweepIfFirst is called when a slot's marker was new, so that those of other slots may be missing too. The first manager
// to notice that checks all slots. Close sends these checks too, as no other manager may be running.
func (be *Backend) sweepIfFirst(s *shard, now time.Time) {
	g, pause := &be.guard, min(be.opts.Guard, checkInterval)
	if g.pending > 1 || now.Sub(g.sweepAt) < pause || be.Closed() {
		return
	}
	g.sweepAt = now
	claim := protocol.Claim{Key: protocol.SweepKey, Value: be.ID, TTL: pause.Milliseconds()}.Append(nil)
	be.retryInBackground(s, pipeline.StallAfter, func(timeout time.Duration) (any, error) {
		return pipeline.Send(be.client, timeout, claim)
	}, func(_ time.Time, _ any, err error) bool {
		if protocol.Classify(err) != protocol.Empty { // sweep unless another manager is known to do so
			be.checkSlots(0, protocol.Slots)
		}
		return false
	})
}
