package queue

import (
	"cmp"
	"time"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// Convert asks Redis to change the mode of a lease.
func (be *Backend) Convert(c *lock.Conversion) {
	t, to := ticketOf(c.Lease), c.To
	if to != nil && t.HasHandoverCallInFlight() {
		// A local handover has taken writers out of the queue, and they are not back yet. A downgrade would now let in the
		// readers that came after them (G20).
		localHandoverOf(t.Group).downgrade = c
		return
	}
	ask := protocol.Convert{
		Keys: t.line.scriptKeys(), Value: t.Value, Kind: t.KindText(), To: c.Value, Grants: t.line.slot.grants, TTL: c.Renews,
	}
	if to != nil {
		ask.ToKind = to.Kind.(string)
	}
	call := &calls.Call{Script: "convert.lua", Args: ask.Args(), Waiter: calls.Lease, Overlap: calls.LastReply}
	rtt := t.rtt()
	call.Patience, call.RoundTrip = max(4*rtt.Latency(), t.TTL/16), rtt.Estimate() // no other request can renew the lease meanwhile
	call.Prepare = func(uncertain bool) []any {
		ask.Resent = uncertain
		return ask.Args()
	}
	call.Until = func() error {
		if time.Now().Before(t.ValidUntil) {
			return nil
		}
		return cmp.Or(call.Failure(), errs.ErrNoAnswer)
	}
	call.Done = func(reply any, err error) { be.onConvertReply(c, call.Sent(), reply, err) }
	be.calls.Send(call)
}

// onConvertReply handles the reply to a conversion.
func (be *Backend) onConvertReply(c *lock.Conversion, sent time.Time, v any, err error) {
	t, now := ticketOf(c.Lease), time.Now()
	var r protocol.ConvertReply
	if err == nil {
		r, err = protocol.DecodeConvert(v)
	}
	switch {
	case err != nil:
	case r.Done, r.Renamed:
		if t.status.Joined() || t.status.Repeated() { // an acquire may have run after the conversion, and been answered first
			be.undoAcquire(t)
		}
		if t.valueArg != protocol.BrokenValue(c.Value) { // the notice of a break may have overtaken this reply
			t.valueArg = c.Value
		}
		if r.Renamed {
			c.Rename(now)
			err = errs.ErrNotAcquired
		} else {
			c.Renewed(sent, r.Remaining, now)
		}
	case r.Shared:
		err = errs.ErrNotAcquired
	default:
		be.notifier.ExplainLoss(t.Lease, func() { be.endConversion(c, 0, errs.ErrTakenAway, time.Now()) })
		return
	}
	be.endConversion(c, r.Token, err, now)
}

func (be *Backend) endConversion(c *lock.Conversion, token int64, err error, now time.Time) {
	c.End(token, err, now)
	if t := ticketOf(c.Lease); t.State() == lock.Leaving {
		be.cleanUp(t) // the cleanup was waiting for this reply
	}
}
