package queue

import (
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// A subscription may be useless even though its server answers every ping. The keys may have moved to another server, by
// a failover, behind one address or through a proxy, while the old server keeps running. The old server is then a replica
// and delivers the new master's messages, although the master counts no subscriber. Such a grant proves that the key was
// given to a waiter, but its time is by a clock that this manager does not know.
//
// Invariant: a grant is trusted only if the master has counted this manager as a subscriber, both since the subscription
// was made and since the last sign of a server change. Any other grant is confirmed by a request. In both cases, no other
// waiter has received the same token.

const (
	// probeInterval is how often the subscription of a slot with waiters is probed.
	probeInterval = 10 * time.Second

	// maxUnseenProbes is how many consecutive probes must find no subscriber before an error is logged and the lines are
	// polled.
	maxUnseenProbes = 2
)

// markUnverified forgets the server's clock, and requires every grant to be confirmed until a probe verifies the
// subscription again.
//
// Replies that are still in flight may come from the previous server, so they neither verify the subscription nor set the
// clock.
func (s *shard) markUnverified() {
	s.ForgetClock()
	s.markSlotsUnverified()
}

// markSlotsUnverified marks the subscriptions of all the shard's slots as unverified.
func (s *shard) markSlotsUnverified() {
	for _, sl := range s.events.slots {
		sl.markUnverified()
	}
	s.events.needsProbe = true
}

// distrustIfMoved marks subscriptions as unverified if err suggests that the keys have moved to another server.
func (s *shard) distrustIfMoved(o *op, err error) {
	switch {
	case protocol.Classify(err) == protocol.Redirected:
		o.slot().markUnverified()
		s.events.needsProbe = true
	case server.MayBeReplaced(err):
		s.markUnverified()
		s.backend.sentinel.Ping()
	}
}

// MayHaveRestarted checks the client's Sentinel when the subscription for notices fails, which may be the only sign of a
// failover.
func (be *Backend) MayHaveRestarted(int) { be.sentinel.Ping() }

// observe records a reading of the server's clock.
func (s *shard) observe(sent, received time.Time, server time.Duration) {
	if s.ReadClock(sent, received, server) {
		s.markSlotsUnverified()
	}
}

func (sl *slot) markUnverified() {
	sl.health.verified, sl.health.mayHaveChangedAt = false, time.Now()
	sl.health.epoch++
}

func (*probes) maxArgs(*op) int { return 8 }

func (*probes) command(o *op, args []any, _ any, loaded *protocol.Loaded) []any {
	return protocol.Probe{Key: o.target.probe, Channel: o.target.channel, Sharded: o.target.sharded}.Append(args, loaded)
}

func (*probes) shouldRetry(_ *Backend, o *op, _ error, _ time.Time) bool {
	return o.Attempts < server.MaxAttempts
}

func (*probes) complete(be *Backend, o *op, s *shard, err error, now time.Time) {
	be.onProbeReply(o, s, err, now)
}

// probe asks the master of a slot whether it counts this manager as a subscriber.
func (be *Backend) probe(sl *slot) {
	if be.Closed() || be.ClientErr != nil {
		return
	}
	if sl.ready && !be.polls() && !sl.health.probing {
		sl.health.probing = true
		be.submit(&op{kind: opProbe, target: sl})
	}
}

// probeAll probes the slots that are due: unverified slots, and slots with waiters that were last probed probeInterval ago.
func (e *events) probeAll(now time.Time) {
	e.needsProbe = false
	for _, sl := range e.slots {
		h := &sl.health
		switch elapsed := now.Sub(h.probedAt); {
		case h.verified:
			if elapsed >= probeInterval && sl.hasWaiters() {
				e.s.backend.probe(sl)
			}
		case h.refused && elapsed < time.Second, h.unseen >= maxUnseenProbes && elapsed < probeInterval:
			e.needsProbe = true // the last probe has failed, and it is too early for the next
		default:
			e.s.backend.probe(sl)
		}
	}
}

// onProbeReply handles the reply of probe.lua.
//
// Invariant: a slot is verified only if, since the last call of markUnverified, the server whose clock dates the grants has
// counted this manager as a subscriber.
func (be *Backend) onProbeReply(o *op, s *shard, err error, now time.Time) {
	sl := o.target
	h := &sl.health
	h.probing, h.refused, h.probedAt = false, err != nil, o.Sent
	var receivers int64
	var server time.Duration
	if err == nil {
		receivers, server, err = protocol.DecodeProbe(o.Cmd.Val())
	}
	if err == nil && !o.follow {
		s.observe(o.Sent, now, server) // may detect the clock of another server
	}
	switch {
	case sl.subscribedOn == nil || !sl.ready:
	case err != nil:
		sl.subscribedOn.events.needsProbe = true // probe again after the next reply
	case o.Sent.Before(h.mayHaveChangedAt): // a new subscription also sets mayHaveChangedAt
		be.probe(sl) // the answer was about the previous subscription or server
	case o.follow:
		// The answer came from a server that the slot is moving to or has moved to. That causes a check of the
		// topology, which moves the subscription.
	case receivers > 0:
		if h.unseen >= maxUnseenProbes {
			be.Warn("Redis sees this manager's subscription again")
		}
		h.verified, h.unseen = true, 0
	case receivers < 0:
		// Subscribers cannot be counted, so each grant is confirmed by a request, which is safe.
		if be.IsFirstTime("numsub") {
			be.Warn("scripts cannot count subscribers, as the server does not allow it or the user lacks +pubsub|numsub (in a cluster +pubsub|shardnumsub): " +
				"each lock that is handed over costs a round trip more, and waiters that died cost their TTL")
		}
	default:
		h.unseen++
		be.resubscribe(sl)
	}
}

// resubscribe replaces a slot's subscription that the master does not count. If that does not help, as when a proxy
// routes subscriptions elsewhere, it is retried periodically, and the lines are polled.
func (be *Backend) resubscribe(sl *slot) {
	if sl.health.unseen == maxUnseenProbes {
		be.AlertLater(slog.LevelError, "", "Redis does not see this manager's subscription: waiters of other processes overtake its own. "+
			"Is there a proxy, or a client that subscribes at a replica?")
	}
	be.topology.onUnseenSubscription(be, sl)
}

// probeMovedSlots probes the slots with waiters that the client may have left, and polls again while there are waiters.
// A cluster client names the master of a slot; any other client closes its connections to the old master.
//
// After SENTINEL FAILOVER the old master remains a master for some seconds: nothing fails, and no message comes through
// it. A manager whose callers only wait would notice nothing until its next routine probe, and the key would stay free.
func (be *Backend) probeMovedSlots(moved bool) {
	for _, sl := range be.slots {
		if be.Closed() || !sl.hasWaiters() {
			continue
		}
		if (moved && !sl.sharded) || sl.subscribedOn != be.shardOf(sl) {
			sl.marker.markedAt = time.Time{} // the old master's grant may overtake the probe's reply
			be.probe(sl)
		}
		be.moves.Poll()
	}
}
