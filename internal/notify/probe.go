package notify

import (
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/pubsub"
)

// A subscription may be useless although its server answers every ping: after a failover the old server may keep running,
// while notices are published at the new one. So a manager that needs notices probes each listener: it publishes an echo
// to itself over a command connection, and resubscribes unless the echo arrives. A probe also detects a dead connection.
//
// A listener is probed every probeInterval. It is probed sooner, but at most once per minProbeInterval, after a lock was
// acquired, and when the client may have moved to another server. Writes to a single server delay the routine probe by up
// to probeInterval, because a write to a former master would make the client move.

const (
	probeInterval    = 10 * time.Second
	minProbeInterval = time.Second

	// pingInterval is short enough for a broken leader to be told within leaderGrace, if Redis is near: the pong may take
	// pubsub.PongTimeout.
	pingInterval = 2 * time.Second

	// noReceiverTimeout is how long to wait for an echo, on a short round trip, after PUBLISH has counted no receiver.
	// The echo may still arrive through a replica or a proxy.
	noReceiverTimeout = 100 * time.Millisecond

	// maxMissedEchoes is how many consecutive echoes must be missing for a warning. After that, only routine probes are
	// sent.
	maxMissedEchoes = 2
)

// probes has the timer for the probes of all listeners. It is guarded by the manager's mutex.
type probes struct {
	timer     base.Timer // runs runDueProbes
	lastRunAt time.Time  // when the timer last fired

	newestCallAt time.Time // the latest start of a call that has acquired its lock
	lastWriteAt  time.Time // when a lock was last acquired or extended

	shortestTTL time.Duration // the shortest TTL of the held locks, or less

	leaders map[*lock.Lease]bool // the held leases of leaders
}

// A probe holds the state of a listener's test that notices reach it.
type probe struct {
	at       time.Time     // when the last echo was sent, or the subscription was confirmed
	pingedAt time.Time     // when the listener's master was last pinged: see needsPings
	sent     protocol.Echo // the last echo that was sent
	awaited  protocol.Echo // the echo in flight, or 0
	missed   int           // consecutive echoes that did not arrive
	moved    bool          // the client has closed connections since the last probe's reply: a possible failover
}

// recordWrite records that a lock was acquired or extended.
func (nt *Notifier) recordWrite(l *lock.Lease, now time.Time) {
	p := &nt.probes
	p.lastWriteAt = now
	if l.Began.After(p.newestCallAt) {
		p.newestCallAt = l.Began
	}
	nt.probeSoon(now)
}

// recordTTL records the TTL of a held lock.
func (nt *Notifier) recordTTL(l *lock.Lease) {
	isOnlyLock := nt.HeldCount() == 0 || (nt.HeldCount() == 1 && nt.AnyHeld() == l) // a new lock is not counted yet
	if p := &nt.probes; isOnlyLock || l.TTL < p.shortestTTL {
		p.shortestTTL = l.TTL
	}
}

// recordLeader records a held lease, if it is a leader's.
func (nt *Notifier) recordLeader(l *lock.Lease) {
	if !l.IsForLeader() {
		return
	}
	if nt.probes.leaders == nil {
		nt.probes.leaders = make(map[*lock.Lease]bool)
	}
	nt.probes.leaders[l] = true
}

// routineInterval returns the time between routine probes. It exceeds probeInterval only if all leases are longer than an
// hour, so that a lease costs a bounded number of probes.
func (nt *Notifier) routineInterval() time.Duration {
	if len(nt.notices.followers) > 0 {
		return probeInterval
	}
	return max(probeInterval, nt.probes.shortestTTL/(time.Hour/probeInterval))
}

// probeSoon schedules a check of whether a probe is due. Locks held for less than noticeDelay cause no probe.
func (nt *Notifier) probeSoon(now time.Time) {
	nt.scheduleProbes(now.Add(max(noticeDelay, minProbeInterval-now.Sub(nt.probes.lastRunAt))), now)
}

func (nt *Notifier) scheduleProbes(at, now time.Time) {
	if !nt.Closed() {
		nt.probes.timer.ArmBy(at, now)
	}
}

// beginProbing starts the probes of a new subscription. If the previous subscription missed an echo, the first probe is
// sent at once.
func (lis *listener) beginProbing(now time.Time) {
	lis.probe.at = now
	if 0 < lis.probe.missed && lis.probe.missed < maxMissedEchoes {
		lis.sendProbe(now)
	}
	lis.notifier.probeSoon(now)
}

// runDueProbes runs probeIfDue for each listener.
func (nt *Notifier) runDueProbes() {
	nt.probes.lastRunAt = time.Now()
	for i, lis := range nt.notices.listeners {
		nt.moves[i].Detect(lis.probeIfDue)
	}
}

// probeIfDue sends a probe if one is due, and sets the timer for the next, for as long as notices are needed.
func (lis *listener) probeIfDue(moved bool) {
	nt, p, now := lis.notifier, &lis.probe, time.Now()
	p.moved = p.moved || moved
	ended := nt.Closed() || nt.ClientErr != nil
	if ended || !nt.needsNotices() || !lis.ready { // Opened resumes the probes
		return
	}
	due := lis.planProbe(now)
	if !due.After(now) {
		lis.sendProbe(now)
		due = now.Add(nt.routineInterval())
	}
	if lis.needsPings() {
		if now.Sub(p.pingedAt) >= pingInterval {
			p.pingedAt = now
			lis.CheckConnection()
		}
		nt.scheduleProbes(p.pingedAt.Add(pingInterval), now)
	}
	nt.scheduleProbes(due, now)
	nt.moves[lis.source].Poll()
}

// needsPings reports whether a silent connection must be found sooner than a probe would. A leader has to hear of a
// Break within the grace period (G17), which a quorum does not give.
func (lis *listener) needsPings() bool {
	nt := lis.notifier
	return (len(nt.probes.leaders) > 0 && len(nt.sources) == 1) || lis.dependsOnOtherMaster()
}

// planProbe returns when the next probe is due. If a new lock is too young to decide that, it schedules another look.
func (lis *listener) planProbe(now time.Time) time.Time {
	nt, p := lis.notifier, &lis.probe
	acquired := nt.HeldCount() > 0 && nt.probes.newestCallAt.After(p.at)
	switch {
	case p.missed >= maxMissedEchoes || p.awaited != 0:
	case p.moved, acquired && now.Sub(nt.OldestHeldSince()) >= noticeDelay:
		return p.at.Add(minProbeInterval)
	case acquired:
		nt.probeSoon(now)
	}
	due := p.at.Add(nt.routineInterval())
	if written := nt.probes.lastWriteAt; written.After(p.at) && nt.sources[lis.source].SingleServer {
		return due.Add(min(written.Sub(p.at), probeInterval))
	}
	return due
}

// sendProbe publishes an echo to the listener, unless one is in flight.
func (lis *listener) sendProbe(now time.Time) {
	nt, p := lis.notifier, &lis.probe
	key, written := nt.keyToProbe(), nt.probes.lastWriteAt.After(p.at)
	p.at = now
	if p.awaited != 0 {
		return
	}
	p.sent++
	echo, s := p.sent, nt.sources[lis.source]
	p.awaited = echo
	// A plain PUBLISH is enough if recent writes have shown that the command connections lead to the master.
	request := calls.Command("publish", lis.channel, echo.String())
	plainIsEnough := s.SingleServer && (written || nt.HeldCount() == 0)
	if key != "" && !plainIsEnough {
		request = calls.Script("echo.lua", []any{key}, lis.channel, echo.String())
	}
	request.Done = func(reply any, err error) {
		lis.resetMoveDetector()
		if p.awaited != echo {
			return
		}
		if err != nil { // a failed PUBLISH says nothing about the subscription, so ping the subscription
			p.awaited = 0
			lis.CheckConnection()
			return
		}
		wait := pubsub.PongTimeout
		if reply == int64(0) && s.SingleServer && p.missed == 0 {
			wait = noReceiverTimeout
		}
		nt.Mu.AfterFirst(s.RTT.ScaleTimeout(wait), func() { lis.onEchoTimeout(echo) })
	}
	s.Calls.Send(request.For(calls.Caller, s.RTT.ScaleTimeout(pubsub.PongTimeout)))
}

// resetMoveDetector stops counting the connections closed so far as a sign of a failover: a probe may have closed them.
func (lis *listener) resetMoveDetector() {
	lis.notifier.moves[lis.source].Detect(func(bool) { lis.probe.moved = false })
}

// keyToProbe returns a key for which this manager may receive a notice, or "".
func (nt *Notifier) keyToProbe() string {
	if l := nt.AnyHeld(); l != nil {
		return l.Key
	}
	for _, followers := range nt.notices.followers {
		return followers[0].key
	}
	return ""
}

// onEcho handles the arrival of an echo.
func (lis *listener) onEcho(echo protocol.Echo) {
	if p := &lis.probe; p.awaited == echo {
		p.awaited, p.missed = 0, 0
	}
}

// onEchoTimeout resubscribes unless the echo has arrived.
func (lis *listener) onEchoTimeout(echo protocol.Echo) {
	nt, p := lis.notifier, &lis.probe
	if p.awaited != echo || nt.Closed() {
		return
	}
	p.awaited, p.missed = 0, p.missed+1
	if p.missed >= maxMissedEchoes {
		nt.AlertLater(slog.LevelWarn, "", "notices do not reach this manager, although it is subscribed: "+noNoticesEffect+
			". Do its subscriptions and its commands go to different servers?", lis.logAttrs()...)
	}
	lis.Reconnect()
}
