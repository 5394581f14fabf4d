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

// This file makes a waiter the holder. onGrant takes every grant that is no answer to the waiter's own acquire.

// A source is how the news of a grant has come.
type source struct {
	by    sourceKind
	shard *shard    // byMessage: whose subscription has received it
	sent  time.Time // byRelease: when that was sent
}

type sourceKind uint8

const (
	byMessage     sourceKind = iota // another manager's release has published it
	byRelease                       // the reply to a release
	byLateRelease                   // the reply to a copy of a release that was answered before
	byAcquire                       // the reply to another waiter's acquire, which has neither token nor time
)

// onGrant handles the news that Redis has made a local waiter the holder. The grant is given back if nobody waits for
// it, believed if it shows how long the lease lasts, and otherwise confirmed.
func (be *Backend) onGrant(g protocol.Grant, from source, now time.Time) {
	t := be.tickets[g.Seq]
	misread := t != nil && from.by == byMessage && t.isFormat0Value(g.Value)
	if t == nil || t.Key != g.Key || t.Value != g.Value && !misread {
		be.giveBack(g)
		return
	}
	sl := t.line.slot
	if from.by == byMessage && now.Sub(sl.health.at) >= probeAfter {
		be.probe(sl)
	}
	if from.by != byAcquire && (be.grantedAnew(t, g.Token) || be.hasCrossed(t, g.Server)) {
		return
	}
	be.heardGrant(t)
	switch {
	case from.by == byAcquire, from.by == byLateRelease, misread, be.opts.Replicas > 0, !t.sharesClock(sl):
		be.confirm(t)
	case from.by == byRelease:
		be.granted(t, g.Token, from.sent.Add(t.TTL-clock.Drift(t.TTL)), now)
		t.grantedAt(from.sent, g.Server)
	case t.State() != lock.Waiting: // known, or gone again, or about to be given back
	case !sl.health.heard:
		be.confirm(t)
	default:
		be.dateGrant(t, g, &from.shard.Clock, now)
	}
}

// dateGrant makes a waiter the holder by a message. The lease began when that was sent, which may be long ago if this
// process slept. Where the clocks cannot tell, it asks.
func (be *Backend) dateGrant(t *ticket, g protocol.Grant, s *clock.Server, now time.Time) {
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
	be.granted(t, g.Token, validUntil, now)
	t.grantedAt(now, g.Server)
	if group := t.Group; group != nil && group.LocalHandover != nil {
		localHandoverOf(group).contested = true
	}
}

// grantIn returns the grant that the reply to a release reports.
func grantIn(r protocol.ReleaseReply, key string) protocol.Grant {
	return protocol.Grant{Token: r.Token, Server: r.Server, Seq: r.Seq, Key: key, Value: r.Value}
}

// grantedInTurn handles the news, if any, that an acquire found the key free and gave it to the waiter whose turn it was.
func (be *Backend) grantedInTurn(key string, r protocol.AcquireReply) {
	if r.Turn != 0 {
		be.onGrant(protocol.Grant{Seq: r.Turn, Key: key, Value: r.Holder}, source{by: byAcquire}, time.Now())
	}
}

// grantedAnew is told that a script or a claim has found the key free and set it to the ticket's value. It reports
// whether the ticket was detached or broken before that, and then releases the key. A handle that has been used or has
// run out must not work again, and the release of a broken lock names only the placeholder. The token tells such a grant
// from the first one, which may be reported twice.
func (be *Backend) grantedAnew(t *ticket, token int64) bool {
	broken := t.State() != lock.Waiting && !t.HasChosenValue() && t.valueArg == protocol.BrokenValue(t.Value)
	anew := (t.Detached || broken) && token > t.Token
	if anew {
		be.discard(be.orphanOf(t))
	}
	return anew
}

// hasCrossed reports whether a waiter that was made the holder at the given server time has been seen in the queue
// since. A waiter with a random value has then lost the key in between, or it would have found its value there. A
// waiter with a chosen value may have found it and, not knowing of the grant, mistaken it for another's. It asks once
// more, unless that lease is over.
//
// A follower in a local handover was taken out of the queue while another member had the key, so any grant to it is older.
func (be *Backend) hasCrossed(t *ticket, server time.Duration) bool {
	if t.IsFollowing() {
		return true
	}
	if !t.sharesClock(t.line.slot) || server >= t.asOf {
		return false
	}
	if t.HasChosenValue() && t.asOf-server < t.TTL {
		be.heardGrant(t)
		be.confirm(t)
	}
	return true
}

// heardGrant records that a local waiter was made the holder. A waiter with a chosen value that has left the line
// meanwhile gives the key back.
func (be *Backend) heardGrant(t *ticket) {
	if t.Token != 0 {
		return // it was held: the message came twice
	}
	t.written = true
	t.status.MayHaveSet()
	if t.State() == lock.Leaving && t.HasChosenValue() {
		t.status.GrantedAfterLeaving()
		be.cleanUp(t)
	}
}

// giveBack releases a grant that no local caller waits for any more. It leaves the grant of a chosen value alone: the
// message may be a duplicate, and the key may have another holder by now.
func (be *Backend) giveBack(g protocol.Grant) {
	if lock.IsChosen(g.Seq) {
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

// granted handles the news that the key holds the ticket's value until validUntil at least.
func (be *Backend) granted(t *ticket, token int64, validUntil, now time.Time) {
	if t.State() != lock.Waiting {
		return // already known, or about to be given back
	}
	ln := t.line
	switch {
	case be.Closing(), be.Stopping() && t.Resumes() == "": // a try that was answered since; Shutdown takes no lock from its holder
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
		t.Abandon(errs.Causes(be.withSlowRTT(t, []error{errs.ErrNotAcquired, errs.ErrLate})...))
	}
}

// hold makes a waiter the holder.
func (be *Backend) hold(t *ticket, token int64, validUntil, now time.Time) {
	t.asOf = 0
	t.status.Granted()
	t.line.moved(now)
	t.Hold(token, validUntil, now)
	be.lookForOtherKind(t, now)
	if be.polls() {
		be.polled(t.line, t.Value, t.TTL, now)
	} else if t.line.First != nil {
		be.beginLocalHandover(t, now)
	}
}

// grantedAt notes when, by the server's clock, the key was last the lock's.
func (t *ticket) grantedAt(sent time.Time, server time.Duration) {
	if t.State() == lock.Held && server > t.asOf {
		t.seenAt(sent, server)
	}
}

// withSlowRTT adds one more reason why a lock came too late, if the round trip is at least as long as the TTL.
func (be *Backend) withSlowRTT(t *ticket, reasons []error) []error {
	rtt := be.shardOf(t.line.slot).RTT().Estimate()
	if rtt < t.TTL {
		return reasons
	}
	return append(reasons, fmt.Errorf("a round trip to Redis takes %v, and the TTL is %v", rtt.Round(time.Millisecond), t.TTL))
}
