package queue

import (
	"errors"
	"time"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

var (
	errCluster = errors.New("the server is part of a Redis Cluster: NewLockManager needs a redis.ClusterClient")
	errNoWait  = errors.New("replicas cannot be asked: Redis refuses WAIT")
)

// What follows from each answer, and from none. The caller of everything here
// holds the mutex.

// tend keeps the line going after an acquire of it was answered.
func (m *Keeper) tend(ln *line, looked bool, now time.Time) {
	if ln.lookAgain || looked && ln.moves().lookAt.IsZero() {
		ln.lookAgain = false
		m.look(ln)
	}
	m.pump(ln, now)
}

// claimed takes in the answer to SET NX and to the drawing of a token.
func (m *Keeper) claimed(o *op, err error, now time.Time) {
	l := o.lock
	if err == nil {
		token, ok := o.token()
		o.Uncertain, l.own = true, true // for whatever comes to pass from here on
		if l.State() == lock.Waiting && (!ok || o.hasBegunFence()) {
			// The script draws a token that begins anew from the server's clock.
			m.sendAcquire(&op{kind: opAcquire, lock: l})
			return
		}
		if m.replicated(o) {
			m.granted(l, token, o.Sent.Add(l.TTL-clock.Drift(l.TTL)), now)
		}
		return
	}
	if o.Failure == protocol.Empty {
		switch {
		case !o.Uncertain:
			l.trace = false
			m.taken(l, now)
		case l.State() == lock.Waiting: // another copy of the request may have taken the key
			m.sendAcquire(&op{kind: opAcquire, lock: l}) // which recognises its own value
		}
		return
	}
	o.Uncertain, l.own = o.Uncertain || o.halfDone(), l.own || o.halfDone()
	m.acquireFailed(o, err)
}

// mendFence raises a fence that a claim has begun and nobody may draw from soon: it has
// no time to live before that.
func (m *Keeper) mendFence(sl *slot) {
	if !sl.mending {
		sl.mending = true
		m.submit(&op{kind: opRaise, about: sl})
	}
}

// acquired takes in the answer of acquire.lua.
func (m *Keeper) acquired(o *op, s *shard, err error, now time.Time) {
	l, ln := o.lock, o.lock.line
	var r protocol.AcquireReply
	if err == nil {
		r, err = protocol.DecodeAcquire(o.Cmd.Val())
		if err == nil && r.Limit != 0 && !l.IsShared() {
			err = errors.New("a limit of permits for a lock that wants none")
		}
		o.Uncertain = o.Uncertain || err != nil
	}
	if err != nil {
		o.Uncertain = o.Uncertain || o.Failure.MayHaveRun()
		l.own = l.own || o.Failure == protocol.Success || o.Failure.MayHaveRun() // success: it is not understood
		l.joined = l.joined || o.join && o.Uncertain
		m.acquireFailed(o, err)
		return
	}
	s.proven = s.proven || !o.follow
	if r.Limit != 0 {
		if l.State() == lock.Waiting {
			l.Abandon(l.beyond(r.Limit))
		}
		return
	}
	s.observe(o.Sent, now, r.Server)
	m.turned(l.Key, r)
	if l.hasLost(o, r) {
		l.Lose(fault.ErrTakenAway)
		if !r.Held {
			m.standDown(l)
		} else if !l.HasChosenValue() { // the request has taken the free key, for nobody
			m.submit(&op{kind: opRelease, lock: m.orphanOf(l)})
		}
		return
	}
	if r.Held {
		l.own = true
		if r.Lease < 0 {
			r.Lease = l.TTL // the TTL was taken off: trust in what was asked for
		}
		stood := l.joined
		if m.replicated(o) {
			m.granted(l, r.Token, o.Sent.Add(r.Lease-clock.Drift(r.Lease)), now)
			l.wasGranted(o.Sent, r.Server)
		}
		if stood {
			m.checkCompany(o, r.Absent)
			m.checkSharers(ln, l)
		}
		return
	}

	if !l.doubt && l.Token == 0 {
		l.own = false // the key is another's, and no grant was heard of since
	}
	ln.Sees(r.Holder, r.Lease, now)
	if !o.join {
		l.trace = l.joined
		m.taken(l, now)
		return
	}
	stood := l.joined
	l.joined = true
	if l.State() != lock.Waiting { // granted in the meantime
		if l.State() != lock.Leaving && (l.HasChosenValue() || l.Detached) {
			m.standDown(l)
		}
		return
	}
	l.score, l.behind = r.Score, r.Behind && !r.Unaware
	m.witness.Present(l.Tenure, now)
	l.ReportQueued(now)
	l.wasSeen(o.Sent, r.Server)
	ln.Contended = now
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
	if l.doubt || ln.moves().lookAt.IsZero() {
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
func (m *Keeper) checkCompany(o *op, absent bool) {
	l, ln := o.lock, o.lock.line
	switch {
	case o.rejoin, m.Closed:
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
	case o.look && l.joinRepeated && o.Sent.Sub(ln.slot.readyAt) < shortestLook: // a late copy may have done so while nobody listened
		if next := ln.firstJoined(func(x *ticket) bool { return !x.joinRepeated }); next != nil {
			m.confirm(next)
		}
	}
}

// checkSharers has the next waiter ask who may hold the key beside one that has found itself
// a holder by asking: they were let in together, and the message that was to tell them may
// be lost.
func (m *Keeper) checkSharers(ln *line, l *ticket) {
	if next := ln.joinedBeside(l); l.IsShared() && next != nil && next.IsShared() {
		m.confirm(next)
	}
}

// standDown has a lock that was granted leave the line again. A request that crossed the
// grant found its value under the key, could not tell whose it is, as others may go by the
// same, and had it join anew. It would be granted the key once more when it is long over.
func (m *Keeper) standDown(l *ticket) {
	x := m.orphanOf(l)
	x.Amend().Value, x.Token = l.Value, l.Token // which leaves the key alone
	m.submit(&op{kind: opRelease, lock: x})
}

// turned takes in that a script found the key free, and whose turn it was.
func (m *Keeper) turned(key string, r protocol.AcquireReply) {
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
func (m *Keeper) find(ln *line, holder string) {
	for l := ln.first(); l != nil; l = l.next() {
		if l.Value == holder && l.mayOwn() {
			m.confirm(l)
			return
		}
	}
}

// confirm asks Redis whether a waiter has become the holder, and for how long.
// If it has not, or no longer, it stands in its old place in the line.
func (m *Keeper) confirm(l *ticket) {
	if l.State() != lock.Waiting || l.IsFollowing() {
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
func (m *Keeper) taken(l *ticket, now time.Time) {
	ln := l.line
	ln.Contended = now
	switch {
	case l.State() != lock.Waiting:
	case l.Try:
		m.witness.Refuse(l.Tenure, l.WhyRefused())
	default:
		if l.Options.Resumes != "" { // of one who steals: see WithSteal
			l.Amend().Resumes = ""
		}
		ln.sendAgain(l)
		if m.Opts.MaxQueue > 0 && ln.Length > m.Opts.MaxQueue {
			ln.last().Abandon(fault.ErrQueueFull)
		}
	}
}

// acquireFailed: an acquire was refused, or is given up.
func (m *Keeper) acquireFailed(o *op, err error) {
	l := o.lock
	if !o.Uncertain && !l.joined {
		l.trace = false
	}
	switch {
	case m.topology.strayed(err):
		err = fault.Causes(err, errCluster)
	case o.Failure == protocol.Replica:
		err = fault.Causes(err, fault.ErrReplica)
	}
	if l.State() == lock.Waiting {
		l.Abandon(err)
	}
}

// granted: the key holds the lock's value, until validUntil at least.
func (m *Keeper) granted(l *ticket, token int64, validUntil, now time.Time) {
	if l.State() != lock.Waiting {
		return // known already, or on its way to be given back
	}
	ln := l.line
	switch {
	case m.Stopping: // a TryLock that was answered since
		l.Abandon(fault.ErrClosed)
	case l.Ctx().Err() != nil:
		l.Abandon(fault.OfContext(l.Ctx(), l.Failure()))
	case now.Before(validUntil):
		m.hold(l, token, validUntil, now)
		if ln.firstInQueue() != nil {
			m.lookBy(ln, now, l.TTL)
		}
	case l.Stale < server.MaxAttempts:
		l.Stale++
		if l.joined {
			m.lookBy(ln, now, time.Duration(l.Stale)*time.Millisecond)
		} else {
			m.confirm(l)
		}
	default:
		l.Abandon(fault.Causes(m.orFar(l, []error{fault.ErrNotAcquired, fault.ErrLate})...))
	}
}

// grantedElsewhere takes in a message that another manager's release made a
// waiter of this one the holder.
func (m *Keeper) grantedElsewhere(g protocol.Grant, s *shard, now time.Time) {
	l := m.tickets[g.Seq]
	if l == nil || l.Key != g.Key || l.Value != g.Value {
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
	if l.State() != lock.Waiting {
		return // known, or gone again, or about to be given back
	}
	if m.Opts.Replicas > 0 || !sl.trust.heard || !l.isOf(sl) {
		m.confirm(l)
		return
	}
	// The lease began when the message was sent, which may be long ago if this
	// process slept. Where the clocks cannot tell, ask.
	c := &s.Clock
	sent := now
	if c.Known() {
		sent = c.Local(g.Server)
	}
	validUntil := sent.Add(l.TTL - clock.Drift(l.TTL))
	if !c.Known() || sent.After(now.Add(l.TTL/100)) || validUntil.Sub(now) < l.TTL/2 {
		m.confirm(l)
		return
	}
	if sent.After(now) {
		validUntil = now.Add(l.TTL - clock.Drift(l.TTL))
	}
	m.granted(l, g.Token, validUntil, now)
	l.wasGranted(now, g.Server)
}
