package queue

import (
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// A conversion gives a ticket another owner value while acquires with the former one may be in flight. Redis treats
// such a request as a newcomer's: it may take the key, share it, or join the queue.
//
// Invariant: a former value is released after each acquire that may have run later than the conversion.

// Convert asks Redis to change the mode of a lease.
func (be *Backend) Convert(c *lock.Conversion) {
	t, to := ticketOf(c.Lease), c.To
	ask := protocol.Convert{
		Keys: t.line.scriptKeys(), Value: t.Value, Kind: t.KindText(), To: c.Value, Grants: t.line.slot.grants, TTL: c.Renews,
	}
	if to != nil {
		ask.ToKind = to.Kind.(string)
	}
	// No other request can renew the lease meanwhile, so an attempt times out soon. The estimate of the round trip
	// takes a while to rise, so the duration of the last conversion counts as well.
	s := be.shardOf(t.line.slot)
	be.retryInBackground(s, max(4*s.RTT().Latency(), min(2*s.convertTime, t.TTL/4), t.TTL/16), func(timeout time.Duration) (any, error) {
		return be.request(t.line.slot, timeout, ask.Append(nil, new(protocol.Loaded)))
	}, func(sent time.Time, v any, err error) bool {
		ask.Resent = ask.Resent || !protocol.IsErrorReply(err) || protocol.Classify(err) == protocol.Unanswered
		if err == nil {
			s.convertTime = time.Since(sent)
		}
		return be.onConvertReply(c, sent, v, err)
	})
}

// onConvertReply handles the reply to a conversion. It reports whether to retry.
func (be *Backend) onConvertReply(c *lock.Conversion, sent time.Time, v any, err error) bool {
	t, now := ticketOf(c.Lease), time.Now()
	var r protocol.ConvertReply
	if err == nil {
		r, err = protocol.DecodeConvert(v)
	} else if f := protocol.Classify(err); f != protocol.Final && !be.Closed() && now.Before(t.ValidUntil) {
		return true
	}
	switch {
	case err != nil:
	case r.Done, r.Renamed:
		if t.status.Joined() || t.status.Repeated() { // an acquire may have run after the conversion, and been answered first
			be.discard(be.orphanOf(t))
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
		err = errs.ErrTakenAway
	}
	c.End(r.Token, err, now)
	if t.State() == lock.Leaving {
		be.cleanUp(t) // the cleanup was waiting for this reply
	}
	return false
}
