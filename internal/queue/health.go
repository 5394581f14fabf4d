package queue

import (
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// A subscription may be useless even though its server answers every ping. The keys may have moved to another server,
// by a failover, behind one address or through a proxy, while the old server lives on. The old server is then a replica
// and delivers the new master's messages, although the master counts no subscriber. So a grant says that the key was
// given to a waiter, but not when that was by the clock that is known here.
//
// Invariant: a grant is believed only if, since the subscription was made and since
// anything happened that may have to do with another server, the server that takes
// the writes has said that it hears this manager. Any other grant is confirmed by
// asking. Whether it is believed or not, nobody else was told the same token.

const (
	// probeAfter is how often a subscription that somebody needs is probed.
	probeAfter = 10 * time.Second

	// maxUnseen is how many subscriptions in a row may go unheard before that is logged and the lines are polled.
	maxUnseen = 2
)

// doubt requires every grant to be confirmed until the server has said again that it hears this manager.
//
// An answer that is still under way may come from the previous server. It shows neither that the manager is heard nor
// what the clock reads.
func (s *shard) doubt() {
	s.ForgetClock()
	s.doubtGrants()
}

// doubtGrants is the part of doubt that concerns the slots.
func (s *shard) doubtGrants() {
	for _, sl := range s.events.slots {
		sl.doubt()
	}
	s.events.needsProbe = true
}

// mayHaveMoved puts grants in doubt after a failure that may mean that the keys have moved to another server.
func (s *shard) mayHaveMoved(o *op, err error) {
	switch {
	case protocol.Classify(err) == protocol.Redirected:
		o.slot().doubt()
		s.events.needsProbe = true
	case server.MayBeReplaced(err):
		s.doubt()
		s.backend.sentinel.Check()
	}
}

// MayHaveRestarted is told of a failed subscription for notices, which may be the only sign of a failover.
func (be *Backend) MayHaveRestarted(int) { be.sentinel.Check() }

// observe records a reading of the server's clock.
func (s *shard) observe(sent, received time.Time, server time.Duration) {
	if s.ReadClock(sent, received, server) {
		s.doubtGrants()
	}
}

func (sl *slot) doubt() {
	sl.health.verified, sl.health.doubtedAt = false, time.Now()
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

// probe asks the server of a slot whether it hears this manager.
func (be *Backend) probe(sl *slot) {
	if !sl.health.probing && sl.ready && !be.Closed() && be.Ended == nil && !be.polls() {
		sl.health.probing = true
		be.submit(&op{kind: opProbe, target: sl})
	}
}

// probeAll probes the slots that are due: those whose grants are in doubt, and those that have waiters and were last
// probed long ago.
func (e *events) probeAll(now time.Time) {
	e.needsProbe = false
	for _, sl := range e.slots {
		t := &sl.health
		switch rest := now.Sub(t.probedAt); {
		case t.verified && (rest < probeAfter || !sl.hasWaiters()):
		case !t.verified && (t.refused && rest < time.Second || t.unseen >= maxUnseen && rest < probeAfter):
			e.needsProbe = true
		default:
			e.s.backend.probe(sl)
		}
	}
}

// onProbeReply handles the answer of probe.lua.
//
// Invariant: verified means that, since the last doubt, the server whose clock dates the grants has said that it hears
// this manager.
func (be *Backend) onProbeReply(o *op, s *shard, err error, now time.Time) {
	sl := o.target
	t := &sl.health
	t.probing, t.refused, t.probedAt = false, err != nil, o.Sent
	var receivers int64
	var server time.Duration
	if err == nil {
		receivers, server, err = protocol.DecodeProbe(o.Cmd.Val())
	}
	if err == nil && !o.follow {
		s.observe(o.Sent, now, server) // this may find that the clock is another server's
	}
	switch {
	case sl.subscribedOn == nil || !sl.ready:
	case err != nil:
		sl.subscribedOn.events.needsProbe = true // asked again with the next answer
	case o.Sent.Before(t.doubtedAt): // a new subscription is a doubt too
		be.probe(sl) // the answer was about the previous subscription or server
	case o.follow:
		// The answer came from a server that the slot is moving to or has moved to. That causes a check of the
		// topology, which moves the subscription.
	case receivers > 0:
		if t.unseen >= maxUnseen {
			be.Warn("Redis hears this manager again")
		}
		t.verified, t.unseen = true, 0
	case receivers < 0:
		// Grants are confirmed one by one, which is safe.
		if be.IsNews("numsub") {
			be.Warn("scripts cannot count subscribers, as the server does not allow it or the user lacks +pubsub|numsub (in a cluster +pubsub|shardnumsub): " +
				"each lock that is handed over costs a round trip more, and waiters that died cost their TTL")
		}
	default:
		t.unseen++
		be.resubscribe(sl)
	}
}

// resubscribe renews a slot's subscription that the server does not hear. If that does not help, as when a proxy routes
// subscriptions elsewhere, it is retried now and then, and recheckBy polls the lines.
func (be *Backend) resubscribe(sl *slot) {
	if sl.health.unseen == maxUnseen {
		be.AlertLater(slog.LevelError, "", "Redis does not hear this manager, although it is subscribed: waiters of other processes pass its own. "+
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
		if moved && !sl.sharded || sl.subscribedOn != be.shardOf(sl) {
			be.probe(sl)
		}
		be.moves.Poll()
	}
}
