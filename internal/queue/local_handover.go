package queue

import (
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
)

// A local handover is an open group of callers that each want a key exclusively. The first member got the key from
// Redis, and the members pass it on in the order in which they stood in the line.
//
// Invariants:
//   - At most one member has the lock, and only while the group's lease is held.
//   - The lock is passed on only if Redis has recently said that the key is still the local handover's, and Redis is asked again
//     soon afterwards. So if the key was deleted, or its server has lost it, nobody gets the lock more than maxLead
//     later, and a member that does get it is told within the same time again.
//   - Waiters are taken only from the head of the queue. Their tokens are drawn in the same step, and given out in
//     order.
//   - Only the last member gives the key back, and not while a request is under way. So members that are put back into
//     the queue have their old places before anybody else gets the key.
//   - No member waits for long in the local handover, where other processes cannot see it. Only waiters that will get the lock
//     soon are taken out of the queue, and if one keeps the lock for a while, the others are put back.
type localHandover struct {
	lock.Group

	holder  *ticket       // the latest holder; nil: the next member may have the lock
	token   int64         // that holder's token
	tokens  []int64       // for the waiting members, in order; some may be spare
	since   time.Time     // when the holder got the lock
	heard   time.Time     // when the last request that confirmed the key was sent
	back    []*ticket     // the waiters to put back into the queue
	timer   *time.Timer   // runs checkHandover
	checkAt time.Time     // when the timer fires; zero: not set
	formed  chan struct{} // is closed when the first call is answered
	phase   handoverPhase
	call    handoverCall
	losses  int // lossesOf the key when the call began

	contested bool // the key came from another manager
}

// A handoverPhase says whether a local handover goes on. It never goes back.
type handoverPhase uint8

const (
	handoverOpen     handoverPhase = iota // more waiters may be taken out of the queue
	handoverDraining                      // nobody follows any more, and a call puts the waiting members back
	handoverDenied                        // Redis refuses the call, so each member takes its place again by itself
)

// A handoverCall is the request that a local handover has under way: see sendHandoverCall.
type handoverCall uint8

const (
	noCall handoverCall = iota
	firstCall
	laterCall
)

const (
	maxLocalHandover    = 64 // the most waiters that are taken out of the queue together
	firstLocalHandover  = 8  // the same limit while the line's hold time is unknown
	minLocalHandover    = 2  // with fewer, a local handover takes as many requests as ordinary handovers
	minLocalHandoverTTL = 200 * time.Millisecond

	// maxLead is how old the last confirmation by Redis may be when the lock is passed on, unless round trips are long.
	maxLead = 5 * time.Millisecond

	// maxTurn is how long a member may keep the lock before the others are put back, unless round trips are long. It
	// is also how soon waiters taken out of the queue get the lock. A handover through Redis is quick by comparison.
	maxTurn = 50 * time.Millisecond

	// minTimely is how late a request may arrive and still change the queue, unless round trips are long.
	minTimely = 20 * time.Millisecond
)

// localHandoverOf returns the local handover of a group that has one.
func localHandoverOf(c *lock.Group) *localHandover { return c.LocalHandover.(*localHandover) }

// Token returns the fencing token of the present holder.
func (r *localHandover) Token() int64 { return r.token }

// IsAsking reports whether Redis is being asked who follows.
func (r *localHandover) IsAsking() bool { return r.call != noCall }

// Forming tells an unlocking caller how to wait for Redis's first answer: see lock.LocalHandover.
func (r *localHandover) Forming() (<-chan struct{}, time.Duration) {
	if r.call != firstCall || r.holder != nil {
		return nil, 0
	}
	t := ticketOf(r.Lease)
	return r.formed, t.backend().leadOf(t)
}

// Dissolve puts the waiting members back into the line.
func (r *localHandover) Dissolve() { ticketOf(r.Lease).backend().dissolve(&r.Group) }

// Left hands the lock to the next member, if the caller that has left was the holder.
func (r *localHandover) Left(t *lock.Lease) {
	k, c := ticketOf(r.Lease).backend(), &r.Group
	if len(c.Members) == 0 {
		delete(k.localHandovers, c)
	}
	if t.IsReentry() {
		k.passOn(c, time.Now())
	} else {
		k.follow(c, ticketOf(t))
	}
	if len(c.Members) == 0 && r.holder == nil && r.Lease.State() != lock.Lost { // a lost lease waits for Unlock
		k.addLeftover(ticketOf(r.Lease))
	}
}

// mayHandOverLocally reports whether the ticket may be a member of a local handover.
func (t *ticket) mayHandOverLocally() bool {
	o, k := t.Options, t.backend()
	return !k.opts.Direct && !t.IsShared() && !t.InSession() && !t.IsPart() && !t.Try && t.TTL >= minLocalHandoverTTL &&
		k.opts.Replicas == 0 && k.opts.MaxQueue == 0 &&
		o.Value == "" && o.MinHold == 0 && o.Note == nil && o.Proclaim == "" && t.Resumes() == "" && t.Steals() == "" && !o.Reenters &&
		t.IsReusable()
}

// followers returns the waiters that seem to be next in the queue, one directly behind the other, and may have the lock
// after t. It returns no more than most.
func (k *Backend) followers(t *ticket, most int) (next []*ticket) {
	ln := t.openLine()
	if ln == nil {
		return nil
	}
	for x := ln.first(); x != nil && x != ln.unsent && len(next) < most; x = x.next() {
		if !x.isBehindOwn() || !x.status.Joined() || x.score == 0 || !x.isQuiet() || !x.mayHandOverLocally() || !x.isLike(t) {
			break
		}
		next = append(next, x)
	}
	if len(next) < minLocalHandover {
		return nil
	}
	return next
}

// mostFollowers returns how many waiters may be taken out of the queue so that each gets the lock soon.
func (k *Backend) mostFollowers(t *ticket) int {
	if t.line.holdTime == 0 {
		return firstLocalHandover
	}
	return int(min(maxLocalHandover, k.maxTurnOf(t)/t.line.holdTime))
}

// beginLocalHandover starts a local handover, if possible, behind a holder that has just got the key from Redis.
func (k *Backend) beginLocalHandover(t *ticket, now time.Time) {
	if t.mayHandOverLocally() && t.isQuiet() && t.Group == nil && t.ValidUntil.Sub(now) > t.TTL/2 &&
		len(k.followers(t, minLocalHandover)) > 0 && k.leadOf(t) > 0 && k.mostFollowers(t) >= minLocalHandover {
		r := &localHandover{holder: t, token: t.Token, since: now, formed: make(chan struct{})}
		r.BeginLocalHandover(t.Lease, r)
		k.sendHandoverCall(t.Group)
		r.call = firstCall
	}
}

// leadOf returns how old the last confirmation by Redis may be when a lock is passed on, or 0 if asking takes too long.
func (k *Backend) leadOf(t *ticket) time.Duration {
	takes := k.shardOf(t.line.slot).RTT().Takes()
	if lead := min(max(maxLead, 3*takes), t.TTL/8); takes <= lead {
		return lead
	}
	return 0
}

// maxTurnOf returns how long a member may keep the lock before the others are put back.
func (k *Backend) maxTurnOf(t *ticket) time.Duration {
	return min(max(maxTurn, 10*k.shardOf(t.line.slot).RTT().Takes()), t.TTL/4)
}

// follow passes the lock to the next member if t, which has left, was the holder.
func (k *Backend) follow(c *lock.Group, t *ticket) {
	r := localHandoverOf(c)
	if r.holder == t {
		t.PassValueOn()
		if rest := t.Promised(); rest > 0 { // the end of a lease is reported a little early
			k.Mu.After(rest, func() {
				if r.holder = nil; k.Closed() {
					return
				}
				if k.passOn(c, time.Now()); t.State() != lock.Lost {
					t.EndLostGroup()
				}
			})
			return
		}
		r.holder = nil
	}
	k.passOn(c, time.Now())
}

// passOn gives the lock to the next member if nobody has it, or asks Redis first. When no member is left, it releases
// the key.
func (k *Backend) passOn(c *lock.Group, now time.Time) {
	r, t := localHandoverOf(c), ticketOf(c.Lease)
	switch {
	case t.State() != lock.Held || r.holder != nil:
		return
	case len(c.Members) == 0:
		if r.call == noCall {
			t.End()
			k.endJoinDelay(t.openLine(), now)
		}
		return
	case c.Members[0].IsReentry(): // the last holder has re-entered the lock, and holds it still
		return
	case c.Members[0].Ctx().Err() != nil:
		next := c.Members[0]
		next.Abandon(errs.OfContext(next.Ctx(), nil)) // which passes it on
		return
	}
	lead, asked := k.leadOf(t), now.Sub(r.heard)
	switch {
	case t.ValidUntil.Sub(now) > t.TTL-k.table.Drift(t.TTL), lead == 0, // somebody has prolonged it, or it takes too long to ask
		!t.IsReusable(), !c.Members[0].IsReusable(): // a caller has seen an owner value
		k.dissolve(c)
		return
	case asked > lead:
		k.sendHandoverCall(c)
		return
	}
	t.line.recordHold(now.Sub(r.since))
	next := ticketOf(c.Members[0])
	r.holder, r.token, r.tokens, r.since = next, r.tokens[0], r.tokens[1:], now
	t.line.moved(now)
	k.checkHandoverIn(c, lead, now)
	if t.Renews() {
		t.RestartRenewals(now)
	}
	next.TakeGroupValue()
	next.HoldMember(now)
	k.notifier.Attend(next.Lease, now)
	if asked > lead/2 || len(c.Members) <= max(2, k.mostFollowers(t)/4) && len(k.followers(t, minLocalHandover)) > 0 {
		k.sendHandoverCall(c)
	}
}

// checkHandoverIn schedules checkHandover to run after the given time, unless it is due sooner.
func (k *Backend) checkHandoverIn(c *lock.Group, after time.Duration, now time.Time) {
	r, at := localHandoverOf(c), now.Add(after)
	switch {
	case !r.checkAt.IsZero() && !at.Before(r.checkAt):
		return
	case r.timer == nil:
		r.timer = k.Mu.After(after, func() { k.checkHandover(c) })
	default:
		r.timer.Reset(after)
	}
	r.checkAt = at
}

// checkHandover dissolves a local handover whose lock is no longer being passed on, and asks Redis if the key has not been
// confirmed since the holder got it.
func (k *Backend) checkHandover(c *lock.Group) {
	r, t, now := localHandoverOf(c), ticketOf(c.Lease), time.Now()
	r.checkAt = time.Time{}
	if t.State() != lock.Held || r.holder == nil || k.Closed() {
		return
	}
	rest := k.maxTurnOf(t) - now.Sub(r.since)
	if rest <= 0 && t.IsFollowed() {
		t.line.holdTime = max(t.line.holdTime, now.Sub(r.since))
		k.dissolve(c)
	}
	if !r.heard.After(r.since) {
		k.sendHandoverCall(c)
	}
	if t.IsFollowed() {
		k.checkHandoverIn(c, rest, now)
	}
}
