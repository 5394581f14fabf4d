package queue

import (
	"cmp"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/queue/ticketstate"
)

// This file has the request of a local handover, which confirms the key and moves waiters out of the queue or back.

// sendHandoverCall asks Redis to prolong the lease, and either to put the waiters in localHandover.back into the queue
// again or to take the next ones out. No other request about their places is sent meanwhile.
func (k *Backend) sendHandoverCall(c *lock.Group) {
	r, t := localHandoverOf(c), ticketOf(c.Lease)
	if r.call != noCall {
		return
	}
	r.call, r.losses = laterCall, lossesOf(t)
	s := k.shardOf(t.line.slot)
	back, next := r.back, []*ticket(nil)
	r.back = nil
	slices.SortFunc(back, func(a, b *ticket) int { return cmp.Compare(a.score, b.score) })
	if r.phase == handoverOpen && len(back) == 0 && s.Clock.Known() {
		next = k.followers(t, k.mostFollowers(t)-len(c.Members)+c.Held())
	}
	for _, x := range next {
		x.status.HandoverCallSent()
	}
	known, until, serverClock := true, time.Time{}, &s.Clock
	k.askUntil(s, max(4*s.RTT().Takes(), min(pipeline.StallAfter, t.TTL/8)), func(patience time.Duration) (v any, err error) {
		time.Sleep(time.Until(until)) // after this, the previous attempt is too late to take effect
		k.Mu.Lock()
		until = time.Now().Add(max(minTimely, min(4*s.RTT().Takes(), patience)))
		ask := protocol.LocalHandover{Keys: t.line.scriptKeys(), Value: t.valueArg, TTL: t.ttlArg(), Until: serverClock.At(until)}
		for _, x := range back {
			ask.Back = append(ask.Back, x.score, x.member())
		}
		for _, x := range next {
			ask.Next = append(ask.Next, x.member())
		}
		k.Mu.Unlock()
		v, err = pipeline.Script(&known, func(known bool) (any, error) {
			return k.request(t.line.slot, patience, ask.Append(nil, known))
		})
		if protocol.Classify(err).Refused() {
			until = time.Time{} // it has arrived, and has not run
		}
		return v, err
	}, func(sent time.Time, v any, err error) (again bool) {
		var reply protocol.LocalHandoverReply
		if err == nil {
			reply, err = protocol.DecodeLocalHandover(v, len(next))
		}
		if err == nil && reply.Late {
			// The known reading of the clock may be too old, and then the next attempt would be late too. The new one
			// serves this request alone, as it may come from a server that the client was redirected to.
			serverClock = new(clock.Server)
			serverClock.Observe(sent, time.Now(), reply.Now)
			k.probe(t.line.slot)
		}
		if err != nil && protocol.Classify(err) != protocol.Final || reply.Late {
			if t.State() == lock.Held && !k.Closed() && time.Now().Before(t.ValidUntil) {
				back, next = append(back, next...), nil // they may have been taken out
				return true
			}
		}
		k.handoverAnswered(c, back, next, sent, reply, err)
		return false
	})
}

// handoverAnswered handles the answer to sendHandoverCall.
func (k *Backend) handoverAnswered(c *lock.Group, back, next []*ticket, sent time.Time, reply protocol.LocalHandoverReply, err error) {
	r, t, now := localHandoverOf(c), ticketOf(c.Lease), time.Now()
	if err == nil { // this may be the only request while the local handover has the lock
		k.shardOf(t.line.slot).RTT().Observe(now.Sub(sent), now)
	}
	call := r.call
	r.call = noCall
	if call == firstCall {
		defer close(r.formed) // at the end, because Go first runs the goroutine that it has woken last
		if r.contested && r.holder == nil && reply.Taken > 0 {
			k.delayJoins(t, now.Sub(sent))
		}
	}
	if taken := int64(reply.Taken); taken > 0 && reply.Token-taken < r.lastToken() {
		// Another server has taken over, and it lacks the last one's latest draws.
		r.phase, r.back, reply.Taken = max(r.phase, handoverDraining), append(r.back, next[:taken]...), 0
		next = next[taken:]
	}
	intact := lossesOf(t) == r.losses // otherwise these waiters were left out when the others took their places again
	for i, x := range next {
		if x.status.Answered(); i >= reply.Taken || x.State() != lock.Waiting {
			k.afterHandoverCall(x, err == nil && intact)
			continue
		}
		x.line.Remove(x.Lease)
		x.status.TakenOut()
		c.Add(x.Lease)
		r.tokens = append(r.tokens, reply.Token-int64(reply.Taken-1-i))
		k.localHandovers[c] = true
		k.removeLeftover(t) // it goes on
	}
	for _, x := range back {
		x.status.Answered()
		k.afterHandoverCall(x, reply.Held && intact)
	}
	ln := t.openLine()
	if ln != nil && ln.recheckAgain && !k.Closed() {
		k.advance(ln, false, now)
	}
	switch {
	case t.State() != lock.Held, t.WasConverted(): // it is about another owner value
		k.dissolve(c)
	case err != nil, reply.Late:
		r.phase = handoverDenied
		k.dissolve(c)
	case !reply.Held:
		t.Lose(errs.ErrTakenAway)
	default:
		r.heard = sent
		remaining := t.Believe(reply.Remaining, sent, now)
		t.Prolong(sent.Add(remaining - k.table.Drift(remaining)))
		if r.holder != nil && !t.Renews() { // with renewals, this happens anyway
			r.holder.Prolong(t.ValidUntil)
		}
		k.checkHandoverIn(c, maxLead, now)
		if r.phase != handoverOpen {
			k.dissolve(c)
		}
	}
	if ln != nil {
		k.dropIfIdle(ln, now)
	}
	if t.State() == lock.Leaving {
		k.cleanUp(t) // which was waiting for this answer
	}
	k.passOn(c, now)
}

// lastToken returns the highest token that was drawn for a local handover.
func (r *localHandover) lastToken() int64 {
	if len(r.tokens) > 0 {
		return r.tokens[len(r.tokens)-1]
	}
	return r.token
}

// afterHandoverCall continues with a waiter after Redis was asked about its place in the queue.
func (k *Backend) afterHandoverCall(t *ticket, stands bool) {
	switch {
	case t.State() == lock.Leaving && !t.status.Releasing():
		k.cleanUp(t) // which was waiting for this answer
	case t.State() == lock.Waiting && !stands:
		k.requeue(t)
	case t.status.InDoubt():
		k.confirm(t)
	}
}

// releaseIfLost releases what is left of a key that was lost between two holders of a local handover, since nobody will
// unlock it. An unanswered request may have prolonged the lease.
func (k *Backend) releaseIfLost(t *ticket) {
	if !t.IsLeft() || t.Group.LocalHandover == nil || localHandoverOf(t.Group).holder != nil || t.Group.Held() > 0 {
		return
	}
	k.Mu.After(t.Promised(), func() {
		if t.State() == lock.Lost && !k.Closed() {
			t.End()
		}
	})
}

// requeue restores a waiter's place in the queue, if it has lost it.
func (k *Backend) requeue(t *ticket) {
	if t.status.PlaceLost() == ticketstate.Confirm {
		k.acquire(t, acquireRejoin)
	}
}

// dissolve puts the waiting members of a local handover back into the line. As long as the key is the local handover's,
// nobody else can get it before they are back.
func (k *Backend) dissolve(c *lock.Group) {
	r, t, now := localHandoverOf(c), ticketOf(c.Lease), time.Now()
	r.phase = max(r.phase, handoverDraining)
	delete(k.localHandovers, c)
	ln := k.lineIn(k.slotOf(t.Key), t.Key)
	before := ln.first()
	for _, member := range t.Members() {
		if member.State() != lock.Waiting || member.IsReentry() {
			continue
		}
		c.Dismiss(member)
		x := ticketOf(member)
		x.line = ln
		x.MoveTo(&ln.Line)
		x.status.PutBack()
		for before != nil && before.Seq < x.Seq {
			before = before.next()
		}
		if before == nil {
			ln.Push(x.Lease)
		} else {
			ln.Insert(x.Lease, before.Lease)
		}
		if (t.State() == lock.Held || t.State() == lock.Leaving) && r.phase != handoverDenied {
			x.status.HandoverCallSent()
			r.back = append(r.back, x)
		} else {
			k.requeue(x)
		}
	}
	if len(r.back) > 0 {
		k.recheckBy(ln, now, t.TTL)
		k.sendHandoverCall(c)
	}
	k.dropIfIdle(ln, now)
	k.passOn(c, now)
}

// The join delay keeps the callers of a quick local handover together when they want the key again. Their joins wait for the
// local handover's release and travel in its batch.
//
// Only one batch of a line's joins is under way at a time. If the local handover's first caller joined at once, the
// others would be held back until it is answered, and the last would be held back behind those, for a second round
// trip. By then the next process has had its turn, and its first caller may get ahead although it came later.
//
// Invariant: a timer ends the delay after one round trip, and the delay does not begin while a newcomer is held back
// already. So a newcomer does not wait for a batch of joins first, and then for the delay.

// delayJoins holds back the newcomers to a ticket's key, until endJoinDelay or for one round trip. That is as long as
// the local handover's request took, unless requests are usually quicker.
func (k *Backend) delayJoins(t *ticket, took time.Duration) {
	ln := t.openLine()
	if ln == nil || ln.unsent != nil || ln.delaysJoins() {
		return
	}
	var timer *time.Timer
	timer = k.Mu.After(min(took, k.shardOf(ln.slot).RTT().Takes()), func() {
		if ln.waitState.joinDelay == timer {
			k.endJoinDelay(ln, time.Now())
		}
	})
	ln.waiting().joinDelay = timer
}

// endJoinDelay sends the joins that delayJoins has held back, if any. The line may be nil.
func (k *Backend) endJoinDelay(ln *line, now time.Time) {
	if ln != nil && ln.delaysJoins() {
		ln.waitState.joinDelay.Stop()
		ln.waitState.joinDelay = nil
		k.sendUnsent(ln, now)
	}
}
