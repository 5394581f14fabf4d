package lock

import (
	"errors"
	"time"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/protocol"
)

// What follows from each answer, and from none. The caller of everything here
// holds m.mu.

// tend keeps the line going after an acquire of it was answered.
func (m *Manager) tend(ln *line, looked bool, now time.Time) {
	if ln.lookAgain || looked && ln.lookAt.IsZero() {
		ln.lookAgain = false
		m.look(ln)
	}
	m.pump(ln, now)
}

// claimed takes in the answer to SET NX and to the drawing of a token.
func (m *Manager) claimed(o *op, err error, now time.Time) {
	l := o.lock
	if err == nil {
		token, ok := o.token()
		o.uncertain, l.own = true, true // for whatever comes to pass from here on
		if l.state == waiting && (!ok || o.hasBegunFence()) {
			// The script draws a token that begins anew from the server's clock.
			m.sendAcquire(&op{kind: opAcquire, lock: l})
			return
		}
		if m.replicated(o) {
			m.granted(l, token, o.sent.Add(l.ttl-clock.Drift(l.ttl)), now)
		}
		return
	}
	if o.failure == protocol.Empty {
		switch {
		case !o.uncertain:
			l.trace = false
			m.taken(l, now)
		case l.state == waiting: // another copy of the request may have taken the key
			m.sendAcquire(&op{kind: opAcquire, lock: l}) // which recognises its own value
		}
		return
	}
	o.uncertain, l.own = o.uncertain || o.halfDone(), l.own || o.halfDone()
	m.failed(o, err)
}

// mendFence raises a fence that a claim has begun and nobody may draw from soon: it has
// no time to live before that.
func (m *Manager) mendFence(sl *slot) {
	if !sl.mending {
		sl.mending = true
		m.submit(&op{kind: opRaise, about: sl})
	}
}

// acquired takes in the answer of acquire.lua.
func (m *Manager) acquired(o *op, s *shard, err error, now time.Time) {
	l, ln := o.lock, o.lock.line
	var r protocol.AcquireReply
	if err == nil {
		r, err = protocol.DecodeAcquire(o.cmd.Val())
		if err == nil && r.Limit != 0 && !l.isShared() {
			err = errors.New("a limit of permits for a lock that wants none")
		}
		o.uncertain = o.uncertain || err != nil
	}
	if err != nil {
		o.uncertain = o.uncertain || o.failure.MayHaveRun()
		l.own = l.own || o.failure == protocol.Success || o.failure.MayHaveRun() // success: it is not understood
		l.joined = l.joined || o.join && o.uncertain
		m.failed(o, err)
		return
	}
	s.proven = s.proven || !o.follow
	if r.Limit != 0 {
		if l.state == waiting {
			m.abandon(l, l.beyond(r.Limit))
		}
		return
	}
	s.observe(o.sent, now, r.Server)
	m.turned(l.key, r)
	if l.hasLost(o, r) {
		m.lose(l, errTakenAway)
		if !r.Held {
			m.standDown(l)
		} else if !l.hasChosenValue() { // the request has taken the free key, for nobody
			m.submit(&op{kind: opRelease, lock: m.ghostOf(l)})
		}
		return
	}
	if r.Held {
		l.own = true
		if r.Lease < 0 {
			r.Lease = l.ttl // the TTL was taken off: trust in what was asked for
		}
		stood := l.joined
		if m.replicated(o) {
			m.granted(l, r.Token, o.sent.Add(r.Lease-clock.Drift(r.Lease)), now)
			l.wasGranted(o.sent, r.Server)
		}
		if stood {
			m.checkCompany(o, r.Absent)
			m.checkSharers(ln, l)
		}
		return
	}

	if !l.doubt && l.token == 0 {
		l.own = false // the key is another's, and no grant was heard of since
	}
	ln.sees(r.Holder, r.Lease, now)
	if !o.join {
		l.trace = l.joined
		m.taken(l, now)
		return
	}
	stood := l.joined
	l.joined = true
	if l.state != waiting { // granted in the meantime
		if l.state != leaving && (l.hasChosenValue() || l.detached) {
			m.standDown(l)
		}
		return
	}
	l.score, l.behind = r.Score, r.Behind && !r.Unaware
	m.present(l, now)
	m.reportQueued(l, now)
	l.wasSeen(o.sent, r.Server)
	ln.contended = now
	switch {
	case r.Unaware: // those who have the lock soon need not know more
		m.lookBy(ln, now, shortestLook)
	case !r.Behind:
		ln.moves().shortest = r.Shortest
		m.lookBy(ln, now, r.Lease)
		if r.Again > 0 {
			m.lookBy(ln, now, r.Again)
		}
	}
	if l.doubt || ln.lookAt.IsZero() {
		m.confirm(l)
	}
	if o.look {
		m.find(ln, r.Holder)
	}
	if stood {
		m.checkCompany(o, r.Added)
	}
}

// checkCompany takes in whether a waiter had lost its place in the queue: then the others
// here may have lost theirs. Whoever came first is the first to lose it. So where an
// earlier copy of the request may have given the place back, and nobody knows what it was
// answered, the first of the others tells.
func (m *Manager) checkCompany(o *op, absent bool) {
	l, ln := o.lock, o.lock.line
	switch {
	case o.rejoin, m.closed:
	case absent:
		if at := ln.slot.at; at != nil {
			at.events.Suspect() // we may have been skipped as nobody was heard to listen
		}
		m.rejoin(ln)
	case l.returned: // which says nothing of those who have not
		if next := ln.neverLeft(); next != nil {
			m.confirm(next)
		}
	case o.repeated:
		if next := ln.joinedBeside(l); next != nil {
			m.confirm(next)
		}
	case o.look && l.strewn && o.sent.Sub(ln.slot.readyAt) < shortestLook: // a late copy may have done so while nobody listened
		if next := ln.firstJoined(func(x *Lock) bool { return !x.strewn }); next != nil {
			m.confirm(next)
		}
	}
}

// checkSharers has the next waiter ask who may hold the key beside one that has found itself
// a holder by asking: they were let in together, and the message that was to tell them may
// be lost.
func (m *Manager) checkSharers(ln *line, l *Lock) {
	if next := ln.joinedBeside(l); l.isShared() && next != nil && next.isShared() {
		m.confirm(next)
	}
}

// standDown has a lock that was granted leave the line again. A request that crossed the
// grant found its value under the key, could not tell whose it is, as others may go by the
// same, and had it join anew. It would be granted the key once more when it is long over.
func (m *Manager) standDown(l *Lock) {
	x := m.ghostOf(l)
	x.amend().Value, x.token = l.value, l.token // which leaves the key alone
	m.submit(&op{kind: opRelease, lock: x})
}

// turned takes in that a script found the key free, and whose turn it was.
func (m *Manager) turned(key string, r protocol.AcquireReply) {
	if r.Turn == 0 {
		return
	}
	if x := m.tickets[r.Turn]; x != nil {
		m.heardGrant(x)
		m.confirm(x)
	} else {
		m.giveBack(protocol.Grant{Seq: r.Turn, Key: key, Value: r.Holder})
	}
}

// find confirms the waiter, if there is one here, whose value the key holds: the
// message that should have told it was lost.
func (m *Manager) find(ln *line, holder string) {
	for l := ln.first; l != nil; l = l.next {
		if l.value == holder && l.mayOwn() {
			m.confirm(l)
			return
		}
	}
}

// confirm asks Redis whether a waiter has become the holder, and for how long.
// If it has not, or no longer, it stands in its old place in the line.
func (m *Manager) confirm(l *Lock) {
	if l.state != waiting || l.isFollowing() {
		return
	}
	if l.inFlight {
		l.doubt = true
		return
	}
	l.doubt = false
	m.sendAcquire(&op{kind: opAcquire, lock: l, join: l.joined})
}

// taken: the key has another holder, and the lock has not joined the line.
func (m *Manager) taken(l *Lock, now time.Time) {
	ln := l.line
	ln.contended = now
	switch {
	case l.state != waiting:
	case l.try:
		m.refuse(l, l.whyRefused())
	default:
		if l.options.resumes != "" { // of one who steals: see WithSteal
			l.amend().resumes = ""
		}
		ln.sendAgain(l)
		if m.opts.MaxQueue > 0 && ln.length > m.opts.MaxQueue {
			m.abandon(ln.last, ErrQueueFull)
		}
	}
}

// failed: an acquire was refused, or is given up.
func (m *Manager) failed(o *op, err error) {
	l := o.lock
	if !o.uncertain && !l.joined {
		l.trace = false
	}
	switch {
	case m.topology.strayed(err):
		err = causes(err, errCluster)
	case o.failure == protocol.Replica:
		err = causes(err, errReplica)
	}
	if l.state == waiting {
		m.abandon(l, err)
	}
}

// granted: the key holds the lock's value, until validUntil at least.
func (m *Manager) granted(l *Lock, token int64, validUntil, now time.Time) {
	if l.state != waiting {
		return // known already, or on its way to be given back
	}
	ln := l.line
	switch {
	case m.stopping: // a TryLock that was answered since
		m.abandon(l, ErrClosed)
	case l.ctx.Err() != nil:
		m.abandon(l, ContextError(l.ctx, l.extras().failure))
	case now.Before(validUntil):
		m.hold(l, token, validUntil, now)
		if ln.joined() != nil {
			m.lookBy(ln, now, l.ttl)
		}
	case l.stale < maxAttempts:
		l.stale++
		if l.joined {
			m.lookBy(ln, now, time.Duration(l.stale)*time.Millisecond)
		} else {
			m.confirm(l)
		}
	default:
		m.abandon(l, causes(m.orFar(l, []error{ErrNotAcquired, errLate})...))
	}
}

// grantedElsewhere takes in a message that another manager's release made a
// waiter of this one the holder.
func (m *Manager) grantedElsewhere(g protocol.Grant, s *shard, now time.Time) {
	l := m.tickets[g.Seq]
	if l == nil || l.key != g.Key || l.value != g.Value {
		m.giveBack(g)
		return
	}
	sl := l.line.slot
	if now.Sub(sl.trust.at) >= probeAfter {
		m.probe(sl)
	}
	if m.hasCrossed(l, g.Server) {
		return
	}
	m.heardGrant(l)
	if l.state != waiting {
		return // known, or gone again, or about to be given back
	}
	if m.opts.Replicas > 0 || !sl.trust.heard || !l.isOf(sl) {
		m.confirm(l)
		return
	}
	// The lease began when the message was sent, which may be long ago if this
	// process slept. Where the clocks cannot tell, ask.
	c := &s.clock
	sent := now
	if c.Known() {
		sent = c.Local(g.Server)
	}
	validUntil := sent.Add(l.ttl - clock.Drift(l.ttl))
	if !c.Known() || sent.After(now.Add(l.ttl/100)) || validUntil.Sub(now) < l.ttl/2 {
		m.confirm(l)
		return
	}
	if sent.After(now) {
		validUntil = now.Add(l.ttl - clock.Drift(l.ttl))
	}
	m.granted(l, g.Token, validUntil, now)
	l.wasGranted(now, g.Server)
}
