package queue

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/mode"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// This file makes a waiter the holder. onGrant handles every grant that is not the reply to the waiter's own acquire.

// A source says how a grant was reported.
type source struct {
	by    sourceKind
	shard *shard    // byMessage: the shard whose subscription received the message
	sent  time.Time // byRelease: when the release was sent
}

type sourceKind uint8

const (
	byMessage     sourceKind = iota // a message, published by another manager's release
	byRelease                       // the reply to a release
	byLateRelease                   // the reply to a copy of a release that was already answered
	byAcquire                       // the reply to another waiter's acquire, which has neither token nor time
)

// onGrant handles a report that Redis has made a local waiter the holder. The grant is released if nobody waits for it,
// accepted if it shows how long the lease lasts, and otherwise confirmed with Redis.
func (be *Backend) onGrant(g protocol.Grant, from source, now time.Time) {
	t := be.tickets[g.Seq]
	isFormat0 := t != nil && from.by == byMessage && t.isFormat0Value(g.Value)
	if t == nil || t.Key != g.Key || t.Value != g.Value && !isFormat0 {
		be.releaseUnwantedGrant(g)
		return
	}
	sl := t.line.slot
	if from.by == byMessage && now.Sub(sl.health.probedAt) >= probeInterval {
		be.probe(sl)
	}
	if from.by != byAcquire && (be.undoRegrant(t, g.Token) || be.isStaleGrant(t, g.Server)) {
		return
	}
	be.recordGrant(t)
	switch {
	case from.by == byAcquire, from.by == byLateRelease, isFormat0, be.opts.Replicas > 0, be.guarded(), !t.seenOnCurrentServer(sl):
		be.confirm(t)
	case from.by == byRelease:
		be.acceptGrant(t, g.Token, from.sent.Add(t.TTL-clock.Drift(t.TTL)), now)
		t.recordGrantTime(from.sent, g.Server)
	case t.State() != lock.Waiting: // the lock is already held, gone, or about to be released
	case !sl.health.verified:
		be.confirm(t)
	default:
		be.acceptGrantMessage(t, g, &from.shard.Clock, now)
	}
}

// acceptGrantMessage makes a waiter the holder on the strength of a message. The lease began when the message was sent,
// which may be long ago if this process was paused. If the clocks cannot show when, the grant is confirmed with Redis.
func (be *Backend) acceptGrantMessage(t *ticket, g protocol.Grant, s *clock.Server, now time.Time) {
	sent := now
	if s.Known() {
		sent = s.Local(g.Server)
	}
	validUntil := sent.Add(t.TTL - clock.Drift(t.TTL))
	if !s.Known() || sent.After(now.Add(t.TTL/100)) || validUntil.Sub(now) < t.TTL/2 {
		be.confirm(t)
		return
	}
	if sent.After(now) {
		validUntil = now.Add(t.TTL - clock.Drift(t.TTL))
	}
	be.acceptGrant(t, g.Token, validUntil, now)
	t.recordGrantTime(now, g.Server)
	if group := t.Group; group != nil && group.LocalHandover != nil {
		localHandoverOf(group).fromOtherManager = true
	}
}

// grantIn returns the grant that the reply to a release reports.
func grantIn(r protocol.ReleaseReply, key string) protocol.Grant {
	return protocol.Grant{Token: r.Token, Server: r.Server, Seq: r.Seq, Key: key, Value: r.Value}
}

// onGrantToOtherWaiter handles the grant, if any, that an acquire made to another local waiter on finding the key free.
func (be *Backend) onGrantToOtherWaiter(key string, r protocol.AcquireReply) {
	if r.Turn != 0 {
		be.onGrant(protocol.Grant{Seq: r.Turn, Key: key, Value: r.Holder}, source{by: byAcquire}, time.Now())
	}
}

// undoRegrant handles a report that a script or a claim found the key free and set it to the ticket's value. If the
// ticket was detached or broken before that, it releases the key and returns true: a used or expired handle must not
// work again, and the release of a broken lock names only the placeholder. The token distinguishes such a grant from
// the first one, which may be reported twice.
func (be *Backend) undoRegrant(t *ticket, token int64) bool {
	broken := t.State() != lock.Waiting && !t.HasChosenValue() && t.valueArg == protocol.BrokenValue(t.Value)
	regranted := (t.Detached || broken) && token > t.Token
	if regranted {
		be.discard(be.orphanOf(t))
	}
	return regranted
}

// isStaleGrant reports whether a waiter that was made the holder at the given server time has been seen in the queue
// since. A waiter with a generated value has then lost the key in between, or it would have found its value there. A
// waiter with a chosen value may have found it and, not knowing of the grant, mistaken it for another's. Such a waiter
// is confirmed once more, unless the granted lease is over.
//
// A waiter in a local handover left the queue while another member had the key, so any grant to that waiter is stale.
func (be *Backend) isStaleGrant(t *ticket, server time.Duration) bool {
	if t.IsHandoverMember() {
		return true
	}
	if !t.seenOnCurrentServer(t.line.slot) || server >= t.asOf {
		return false
	}
	if t.HasChosenValue() && t.asOf-server < t.TTL {
		be.recordGrant(t)
		be.confirm(t)
	}
	return true
}

// recordGrant records that a local waiter was made the holder. A waiter with a chosen value that has left meanwhile
// releases the key.
func (be *Backend) recordGrant(t *ticket) {
	if t.Token != 0 {
		return // the lock was already held: the message is a duplicate
	}
	t.written = true
	t.status.MayHaveSet()
	if t.State() == lock.Leaving && t.HasChosenValue() {
		t.status.GrantedAfterLeaving()
		be.cleanUp(t)
	}
}

// releaseUnwantedGrant releases a grant that no local caller waits for any more. It leaves the grant of a chosen value
// alone: the message may be a duplicate, and the key may have another holder by now.
func (be *Backend) releaseUnwantedGrant(g protocol.Grant) {
	if lock.IsChosenValueSeq(g.Seq) {
		be.Warn("a grant that nobody waits for has to run out", "key", g.Key, "owner", ownvalue.ID(g.Value))
		return
	}
	be.LogLater(slog.LevelDebug, "giving back a grant that nobody waits for", []any{"key", g.Key, "owner", ownvalue.ID(g.Value)})
	x := lock.Orphan{Key: g.Key, Value: g.Value}
	if g.Kind != "" {
		x.Share = &mode.Sharing{Kind: g.Kind}
	}
	be.discard(be.orphan(x))
}

// acceptGrant handles a report that the key has the ticket's value until validUntil at least.
func (be *Backend) acceptGrant(t *ticket, token int64, validUntil, now time.Time) {
	if t.State() != lock.Waiting {
		return // the lock is already held, or about to be released
	}
	ln := t.line
	switch {
	case be.Closing(), be.Stopping() && t.Resumes() == "": // a try answered after the shutdown began; Shutdown does not take a resumed lock away
		t.Abandon(errs.ErrClosed)
	case t.Ctx().Err() != nil:
		t.Abandon(errs.FromContext(t.Ctx(), t.Failure()))
	case now.Before(validUntil):
		be.hold(t, token, validUntil, now)
		if ln.firstInQueue() != nil {
			be.recheckBy(ln, now, t.TTL)
		}
	case t.LateGrants() < server.MaxAttempts:
		t.CountLateGrant()
		if t.status.Joined() {
			be.recheckBy(ln, now, time.Duration(t.LateGrants())*time.Millisecond)
		} else {
			be.confirm(t)
		}
	default:
		t.Abandon(errs.Causes(be.appendSlowRTTReason(t, []error{errs.ErrNotAcquired, errs.ErrLate})...))
	}
}

// hold makes a waiter the holder.
func (be *Backend) hold(t *ticket, token int64, validUntil, now time.Time) {
	t.asOf = 0
	t.status.Granted()
	t.line.recordMove(now)
	t.Hold(token, validUntil, now)
	be.checkForMixedClients(t, now)
	if be.polls() {
		be.onPollResult(t.line, t.Value, t.TTL, now)
	} else if t.line.First != nil {
		be.beginLocalHandover(t, now)
	}
}

// recordGrantTime records the server's time at which a held lock was last seen to have the key.
func (t *ticket) recordGrantTime(sent time.Time, server time.Duration) {
	if t.State() == lock.Held && server > t.asOf {
		t.recordSeen(sent, server)
	}
}

// appendSlowRTTReason adds one more reason why a lock came too late, if the round trip is at least as long as the TTL.
func (be *Backend) appendSlowRTTReason(t *ticket, reasons []error) []error {
	rtt := be.shardOf(t.line.slot).RTT().Estimate()
	if rtt < t.TTL {
		return reasons
	}
	return append(reasons, fmt.Errorf("a round trip to Redis takes %v, and the TTL is %v", rtt.Round(time.Millisecond), t.TTL))
}
