package queue

import (
	"time"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
)

// A localHandover is a group of local callers that each want a key exclusively, and that more callers may join. The
// first member got the key from Redis, and the members pass it on in their order in the queue.
//
// Invariants:
//   - At most one member has the lock, and only while the group's lease is held.
//   - The lock is passed on only if Redis has recently confirmed that the group still has the key, and Redis is asked
//     again soon afterwards. So if the key was deleted, or its server has lost it, nobody gets the lock more than
//     maxConfirmAge later, and a member that does get it is notified within the same time again, plus the time to look
//     up the cause (see ExplainLoss).
//   - Waiters are taken only from the head of the queue. Their tokens are drawn in the same step, and given out in
//     order.
//   - Only the last member releases or downgrades the key, and not while a request is in flight. So members that are put
//     back into the queue have their old places before anybody else gets the key.
//   - No member waits for long in the group, where other processes cannot see it. Only waiters that will get the lock
//     soon are taken out of the queue, and if one keeps the lock for a while, the others are put back.
type localHandover struct {
	lock.Group

	holder         *ticket       // the latest holder; nil: the next member may have the lock
	token          int64         // the latest holder's token
	tokens         []int64       // the tokens for the waiting members, in order; some may be spare
	since          time.Time     // when the holder got the lock
	confirmedAt    time.Time     // when the last request that confirmed the key was sent
	dismissed      []*ticket     // members that must return to the queue in Redis
	timer          base.Timer    // runs checkHandover
	formed         chan struct{} // closed when the first call is answered
	phase          handoverPhase
	call           handoverCall
	queueLossCount int // the value of queueLosses when the call in flight was sent

	downgrade *lock.Conversion // waits for the call in flight; nil if none does

	fromOtherManager bool // the key came from another manager
}

// A handoverPhase is the stage of a local handover. It only ever advances.
type handoverPhase uint8

const (
	handoverOpen     handoverPhase = iota // more waiters may be taken out of the queue
	handoverDraining                      // no more waiters are taken, and a call puts the waiting members back
	handoverDenied                        // Redis refuses the call, so each member rejoins the queue on its own
)

func (p handoverPhase) String() string { return [...]string{"open", "draining", "denied"}[p] }

// drain ends the phase in which waiters are taken out of the queue.
func (h *localHandover) drain() { h.phase = max(h.phase, handoverDraining) }

// A handoverCall says which request a local handover has in flight: see sendHandoverCall.
type handoverCall uint8

const (
	noCall handoverCall = iota
	firstCall
	laterCall
)

func (c handoverCall) String() string { return [...]string{"no call", "first call", "later call"}[c] }

const (
	maxHandoverSize     = 64 // the most waiters that are taken out of the queue together
	firstHandoverSize   = 8  // replaces maxHandoverSize while the line's hold time is unknown
	minHandoverSize     = 2  // with fewer waiters, a local handover takes as many requests as ordinary handovers
	minLocalHandoverTTL = 200 * time.Millisecond

	// maxConfirmAge is how old the last confirmation by Redis may be when the lock is passed on, unless round trips are
	// long.
	maxConfirmAge = 5 * time.Millisecond

	// maxMemberHold is how long a member may keep the lock before the others are put back, unless round trips are long. It
	// is also how soon waiters taken out of the queue get the lock. A handover through Redis is quick by comparison.
	maxMemberHold = 50 * time.Millisecond

	// minCallDeadline is how late a request may arrive and still change the queue, unless round trips are long.
	minCallDeadline = 20 * time.Millisecond
)

// localHandoverOf returns the local handover of a group that has one.
func localHandoverOf(g *lock.Group) *localHandover { return g.LocalHandover.(*localHandover) }

// Token returns the fencing token of the current holder.
func (h *localHandover) Token() int64 { return h.token }

// IsCallInFlight reports whether a call of local_handover.lua is in flight.
func (h *localHandover) IsCallInFlight() bool { return h.call != noCall }

// Forming tells an unlocking caller how to wait for Redis's first answer: see lock.LocalHandover.
func (h *localHandover) Forming() (<-chan struct{}, time.Duration) {
	if h.call != firstCall || h.holder != nil {
		return nil, 0
	}
	t := ticketOf(h.Lease)
	return h.formed, t.backend().maxConfirmAgeOf(t)
}

// Dissolve puts the waiting members back into the line and the queue.
func (h *localHandover) Dissolve() { ticketOf(h.Lease).backend().dissolve(&h.Group) }

// Left hands the lock to the next member, if the caller that has left was the holder.
func (h *localHandover) Left(l *lock.Lease) {
	be, g := ticketOf(h.Lease).backend(), &h.Group
	if len(g.Members) == 0 {
		delete(be.localHandovers, g)
	}
	if l.IsReentry() {
		be.passOn(g, time.Now())
	} else {
		be.passOnAfter(g, ticketOf(l))
	}
	if len(g.Members) == 0 && h.holder == nil && h.Lease.State() != lock.Lost { // a lost lease waits for Unlock
		be.addLeftover(ticketOf(h.Lease))
	}
}

// mayHandOverLocally reports whether the ticket may be a member of a local handover.
func (t *ticket) mayHandOverLocally() bool {
	isAllowed := t.Permits(lock.ShortcutLocalHandover) && t.TTL >= minLocalHandoverTTL
	isPlainLock := !t.Try && !t.InSession() && !t.IsPart()
	mayShareValue := t.IsReusable() && t.isQuiet()
	return isAllowed && isPlainLock && mayShareValue
}

// followers returns up to limit waiters that seem to be next in the queue, one directly behind the other, and may have
// the lock after t.
func (be *Backend) followers(t *ticket, limit int) (next []*ticket) {
	ln := t.currentLine()
	if ln == nil {
		return nil
	}
	for x := ln.first(); x != nil && x != ln.unsent && len(next) < limit; x = x.next() {
		isNextInQueue := x.isBehindOwn() && x.hasKnownPlace()
		if !isNextInQueue || !x.mayHandOverLocally() || !x.hasSameLeaseTerms(t) {
			break
		}
		next = append(next, x)
	}
	if len(next) < minHandoverSize {
		return nil
	}
	return next
}

// maxFollowers returns how many waiters may be taken out of the queue so that each gets the lock soon.
func (be *Backend) maxFollowers(t *ticket) int {
	if t.line.holdTime == 0 {
		return firstHandoverSize
	}
	return int(min(maxHandoverSize, be.maxMemberHoldOf(t)/t.line.holdTime))
}

// beginLocalHandover starts a local handover, if possible, behind a holder that has just got the key from Redis.
func (be *Backend) beginLocalHandover(t *ticket, now time.Time) {
	mayHost := t.mayHandOverLocally() && t.Group == nil && t.ValidUntil.Sub(now) > t.TTL/2
	if !mayHost || len(be.followers(t, minHandoverSize)) == 0 {
		return
	}
	if be.maxConfirmAgeOf(t) <= 0 || be.maxFollowers(t) < minHandoverSize { // round trips, or holds, take too long
		return
	}
	h := &localHandover{holder: t, token: t.Token, since: now, formed: make(chan struct{})}
	h.timer.Init(&be.Mu, func() { be.checkHandover(&h.Group) })
	h.BeginLocalHandover(t.Lease, h)
	be.sendHandoverCall(t.Group)
	h.call = firstCall
}

// maxConfirmAgeOf returns how old the last confirmation by Redis may be when a lock is passed on, or 0 if the round
// trip is too long for a local handover.
func (be *Backend) maxConfirmAgeOf(t *ticket) time.Duration {
	takes := t.rtt().Latency()
	if maxAge := min(max(maxConfirmAge, 3*takes), t.TTL/8); takes <= maxAge {
		return maxAge
	}
	return 0
}

// maxMemberHoldOf returns how long a member may keep the lock before the others are put back.
func (be *Backend) maxMemberHoldOf(t *ticket) time.Duration {
	return min(max(maxMemberHold, 10*t.rtt().Latency()), t.TTL/4)
}

// passOnAfter passes the lock to the next member if t, which has left, was the holder.
func (be *Backend) passOnAfter(g *lock.Group, t *ticket) {
	h := localHandoverOf(g)
	if h.holder == t {
		t.PassValueOn()
		if remaining := t.RemainingValidity(); remaining > 0 { // the end of a lease is reported a little early
			be.Mu.After(remaining, func() {
				h.holder = nil
				if be.Closed() {
					return
				}
				be.passOn(g, time.Now())
				if t.State() != lock.Lost {
					t.EndLostGroup()
				}
			})
			return
		}
		h.holder = nil
	}
	be.passOn(g, time.Now())
}

// passOn gives the lock to the next member if nobody has it, or asks Redis first. When no member is left, it releases
// the key.
func (be *Backend) passOn(g *lock.Group, now time.Time) {
	h, t := localHandoverOf(g), ticketOf(g.Lease)
	switch {
	case t.State() != lock.Held || h.holder != nil:
		return
	case len(g.Members) == 0:
		// A call in flight can bring new members only if a local caller waits. If none does, the lease ends now, so that
		// the last Unlock waits for the release: its process may exit next. cleanUp sends the release after the call.
		if ln := t.currentLine(); h.call == noCall || ln == nil || ln.first() == nil {
			t.End()
			be.endJoinDelay(t.currentLine(), now)
		}
		return
	case g.Members[0].IsReentry(): // the last holder has re-entered the lock, and still holds it
		return
	case g.Members[0].Ctx().Err() != nil:
		next := g.Members[0]
		next.Abandon(errs.FromContext(next.Ctx(), nil)) // Abandon passes the lock on
		return
	}
	maxAge, age := be.maxConfirmAgeOf(t), now.Sub(h.confirmedAt)
	switch {
	case t.ValidUntil.Sub(now) > t.TTL-be.table.Drift(t.TTL), maxAge == 0, // the lease was extended, or the round trip is too long
		!t.IsReusable(), !g.Members[0].IsReusable(): // a caller has seen an owner value
		be.dissolve(g)
		return
	case age > maxAge:
		be.sendHandoverCall(g)
		return
	}
	t.line.recordHold(now.Sub(h.since))
	next := ticketOf(g.Members[0])
	h.holder, h.token, h.tokens, h.since = next, h.tokens[0], h.tokens[1:], now
	t.line.recordMove(now)
	h.timer.ArmBy(now.Add(maxAge), now)
	if t.Renews() {
		t.RestartRenewals(now)
	}
	next.TakeGroupValue()
	next.HoldMember(now)
	be.notifier.TrackHold(next.Lease, now)
	// Ask Redis ahead of time, so that the next member need wait neither for a confirmation nor for its token.
	runsLow := len(g.Members) <= max(2, be.maxFollowers(t)/4)
	if age > maxAge/2 || (runsLow && len(be.followers(t, minHandoverSize)) > 0) {
		be.sendHandoverCall(g)
	}
}

// checkHandover dissolves a local handover whose lock is no longer being passed on, and asks Redis if the key has not been
// confirmed since the holder got it.
func (be *Backend) checkHandover(g *lock.Group) {
	h, t, now := localHandoverOf(g), ticketOf(g.Lease), time.Now()
	if t.State() != lock.Held || h.holder == nil || be.Closed() {
		return
	}
	remaining := be.maxMemberHoldOf(t) - now.Sub(h.since)
	if remaining <= 0 && t.HasLocalSuccessor() {
		// The average would follow only slowly, and the next local handover would take too many waiters again.
		t.line.holdTime = max(t.line.holdTime, now.Sub(h.since))
		be.dissolve(g)
	}
	// The holder keeps the key when its successors have left, and still has to learn whether Redis has lost it.
	if !h.confirmedAt.After(h.since) {
		be.sendHandoverCall(g)
	}
	if t.HasLocalSuccessor() {
		h.timer.ArmBy(now.Add(remaining), now)
	}
}
