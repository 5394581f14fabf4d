package queue

import (
	"errors"
	"time"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// This file has the requests that change no holder: extensions of a lease, and raises of the fence.

func (*extensions) maxArgs(o *op) int {
	if o.ticket.IsShared() {
		return 14
	}
	return 9
}

func (*extensions) command(o *op, args []any, _ any, loaded *protocol.Loaded) []any {
	t := o.ticket
	x := t.extendCall(t.ExtensionTTL(o.extension, o.Sent))
	x.Inflated, x.Cut = t.Inflation(o.Sent)
	return x.Append(args, loaded)
}

// extendCall returns the call of extend.lua for the ticket's lease.
func (t *ticket) extendCall(ttl time.Duration) protocol.Extend {
	x := protocol.Extend{Key: t.line.lockArg, Value: t.valueArg, TTL: ttl, Kind: t.Kind()}
	if t.IsShared() {
		x.Sharers = t.line.keyArgs().Sharers()
	}
	return x
}

func (*extensions) shouldRetry(_ *Backend, o *op, _ error, now time.Time) bool {
	stillMatters := o.isAwaited(now) && now.Before(o.ticket.ValidUntil)
	hasAttemptsLeft := o.extension.IsRenewal || o.Attempts < server.MaxAttempts || o.Failure.Refused()
	return stillMatters && hasAttemptsLeft && o.ShouldRetry()
}

// distrustRedirectedLoss turns the reply "not the holder" into a transient error, if the extension may have followed an
// ASK. An extension names a single key, so a node that imports the slot runs it even before the key has arrived there.
// The next attempt goes directly to the slot's master.
func (s *shard) distrustRedirectedLoss(b *batch, o *op, err error) error {
	if err == nil && o.extends() && !s.usesOneConnection(b) {
		if remaining, ok := protocol.AsInt(o.Cmd.Val()); ok && remaining == -2 {
			return protocol.ErrRedirected
		}
	}
	return err
}

func (*extensions) complete(be *Backend, o *op, _ *shard, err error, now time.Time) {
	if !o.Hedge.RecordOutcome(err != nil) {
		return // another copy has been answered, or may still be answered
	}
	var remaining int64
	if err == nil {
		var ok bool
		remaining, ok = protocol.AsInt(o.Cmd.Val())
		if !ok {
			err = errors.New("unexpected reply to extend")
		}
	}
	t, ext, sent := o.ticket, o.extension, o.Sent
	if remaining < 0 && !t.PredatesConversion(sent) {
		be.notifier.ExplainLoss(t.Lease, func() { t.ExtensionEnded(ext, sent, remaining, nil, time.Now()) })
		return
	}
	t.ExtensionEnded(ext, sent, remaining, err, now)
}

func (*raises) maxArgs(*op) int { return 8 }

func (*raises) command(o *op, args []any, _ any, loaded *protocol.Loaded) []any {
	return protocol.Raise{Fence: o.target.fence}.Append(args, loaded)
}

func (*raises) shouldRetry(_ *Backend, o *op, _ error, _ time.Time) bool {
	return o.Attempts < server.MaxRefusals // a fence that no other request raises would keep no TTL
}

func (*raises) complete(_ *Backend, o *op, _ *shard, _ error, _ time.Time) {
	o.target.repairing = false
}

// repairFence raises a fence that a claim has created, in case no token is drawn from it soon. The fence has no TTL
// until it is raised.
func (be *Backend) repairFence(sl *slot) {
	if !sl.repairing {
		sl.repairing = true
		be.submit(&op{kind: opRaise, target: sl})
	}
}
