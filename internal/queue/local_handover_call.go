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

// sendHandoverCall asks Redis to extend the lease, and either to put the dismissed members back into the queue or to
// take the next waiters out. No other request about their places is sent meanwhile.
func (be *Backend) sendHandoverCall(g *lock.Group) {
	h, t := localHandoverOf(g), ticketOf(g.Lease)
	if h.call != noCall {
		return
	}
	h.call, h.queueLossCount = laterCall, queueLosses(t)
	s := be.shardOf(t.line.slot)
	back, next := h.dismissed, []*ticket(nil)
	h.dismissed = nil
	slices.SortFunc(back, func(a, b *ticket) int { return cmp.Compare(a.score, b.score) })
	if h.phase == handoverOpen && len(back) == 0 {
		next = be.followers(t, be.maxFollowers(t)-len(g.Members)+g.Held())
	}
	for _, x := range next {
		x.status.HandoverCallSent()
	}
	known, until, serverClock := true, time.Time{}, &s.Clock
	be.retryInBackground(s, max(4*s.RTT().Latency(), min(pipeline.StallAfter, t.TTL/8)), func(timeout time.Duration) (v any, err error) {
		time.Sleep(time.Until(until)) // after this, the previous attempt is too late to take effect
		be.Mu.Lock()
		until = time.Now().Add(max(minCallDeadline, min(4*s.RTT().Latency(), timeout)))
		ask := protocol.LocalHandover{Keys: t.line.scriptKeys(), Value: t.valueArg, TTL: t.ttlArg(), Until: serverClock.At(until)}
		for _, x := range back {
			ask.Back = append(ask.Back, x.score, x.member())
		}
		if serverClock.Known() { // otherwise the request has no deadline, and could take waiters out at any later time
			for _, x := range next {
				ask.Next = append(ask.Next, x.member())
			}
		}
		be.Mu.Unlock()
		v, err = pipeline.Script(&known, func(known bool) (any, error) {
			return be.request(t.line.slot, timeout, ask.Append(nil, known))
		})
		if protocol.Classify(err).Refused() {
			until = time.Time{} // the request has arrived, and was not executed
		}
		return v, err
	}, func(sent time.Time, v any, err error) (again bool) {
		var reply protocol.LocalHandoverReply
		if err == nil {
			reply, err = protocol.DecodeLocalHandover(v, len(next))
		}
		if err == nil && reply.Late {
			// The known reading of the clock may be too old, and then the next attempt would be late too. The new
			// reading is used for this request only, as it may come from a server that the client was redirected to.
			serverClock = new(clock.Server)
			serverClock.Observe(sent, time.Now(), reply.Now)
			be.probe(t.line.slot)
		}
		if err != nil && protocol.Classify(err) != protocol.Final || reply.Late {
			if t.State() == lock.Held && !be.Closed() && time.Now().Before(t.ValidUntil) {
				back, next = append(back, next...), nil // the next waiters may have been taken out of the queue
				return true
			}
		}
		be.onHandoverReply(g, back, next, sent, reply, err)
		return false
	})
}

// onHandoverReply handles the reply to sendHandoverCall.
func (be *Backend) onHandoverReply(g *lock.Group, back, next []*ticket, sent time.Time, reply protocol.LocalHandoverReply, err error) {
	h, t, now := localHandoverOf(g), ticketOf(g.Lease), time.Now()
	if err == nil { // this may be the only request while the local handover has the lock
		be.shardOf(t.line.slot).RTT().Observe(now.Sub(sent), now)
	}
	call := h.call
	h.call = noCall
	if call == firstCall {
		defer close(h.formed) // closed last, so that the goroutine that it wakes runs first
		if h.fromOtherManager && h.holder == nil && reply.Taken > 0 {
			be.delayJoins(t, now.Sub(sent))
		}
	}
	if taken := int64(reply.Taken); taken > 0 && reply.Token-taken < h.lastToken() {
		// Another server has taken over, and lacks the latest tokens that the previous one drew.
		h.phase, h.dismissed, reply.Taken = max(h.phase, handoverDraining), append(h.dismissed, next[:taken]...), 0
		next = next[taken:]
	}
	intact := queueLosses(t) == h.queueLossCount // otherwise the queue was lost, and these waiters did not rejoin with the others
	for i, x := range next {
		if x.status.Answered(); i >= reply.Taken || x.State() != lock.Waiting {
			be.afterHandoverCall(x, err == nil && intact)
			continue
		}
		x.line.Remove(x.Lease)
		x.status.TakenOut()
		g.Add(x.Lease)
		h.tokens = append(h.tokens, reply.Token-int64(reply.Taken-1-i))
		be.localHandovers[g] = true
		be.removeLeftover(t) // the group's lease is in use again
	}
	for _, x := range back {
		x.status.Answered()
		be.afterHandoverCall(x, reply.Held && intact && !reply.Moved) // by rejoining, a waiter learns its score
	}
	ln := t.currentLine()
	if ln != nil && ln.recheckAgain && !be.Closed() {
		be.sendNextRequests(ln, false, now)
	}
	switch {
	case t.State() != lock.Held, t.WasConverted(): // the reply is about an owner value that is no longer held
		be.dissolve(g)
	case err != nil, reply.Late:
		h.phase = handoverDenied
		be.dissolve(g)
	case !reply.Held:
		t.Lose(errs.ErrTakenAway)
	default:
		h.confirmedAt = sent
		remaining := t.TrustedRemaining(reply.Remaining, sent, now)
		t.Prolong(sent.Add(remaining - be.table.Drift(remaining)))
		if h.holder != nil && !t.Renews() { // renewals extend the holder's lease anyway
			h.holder.Prolong(t.ValidUntil)
		}
		be.checkHandoverIn(g, maxConfirmAge, now)
		if h.phase != handoverOpen {
			be.dissolve(g)
		}
	}
	if ln != nil {
		be.dropIfIdle(ln, now)
	}
	if t.State() == lock.Leaving {
		be.cleanUp(t) // the cleanup was waiting for this reply
	}
	be.passOn(g, now)
}

// lastToken returns the highest token that was drawn for a local handover.
func (h *localHandover) lastToken() int64 {
	if len(h.tokens) > 0 {
		return h.tokens[len(h.tokens)-1]
	}
	return h.token
}

// afterHandoverCall resumes a waiter after a handover call about its place in the queue has ended.
func (be *Backend) afterHandoverCall(t *ticket, inQueue bool) {
	switch {
	case t.State() == lock.Leaving && !t.status.Releasing():
		be.cleanUp(t) // the cleanup was waiting for this reply
	case t.State() == lock.Waiting && !inQueue:
		be.requeue(t)
	case t.status.InDoubt():
		be.confirm(t)
	}
}

// releaseIfLost releases what is left of a key that was lost between two holders of a local handover, since nobody will
// unlock it. An unanswered request may have prolonged the lease.
func (be *Backend) releaseIfLost(t *ticket) {
	if !t.CallerUnlocked() || t.Group.LocalHandover == nil || localHandoverOf(t.Group).holder != nil || t.Group.Held() > 0 {
		return
	}
	be.Mu.After(t.RemainingValidity(), func() {
		if t.State() == lock.Lost && !be.Closed() {
			t.End()
		}
	})
}

// requeue restores a waiter's place in the queue, if it has lost it.
func (be *Backend) requeue(t *ticket) {
	if t.status.PlaceLost() == ticketstate.Confirm {
		be.acquire(t, acquireRejoin)
	}
}

// dissolve puts the waiting members of a local handover back into the line and the queue. As long as the group has the
// key, nobody else can get it before they are back.
func (be *Backend) dissolve(g *lock.Group) {
	h, t, now := localHandoverOf(g), ticketOf(g.Lease), time.Now()
	h.phase = max(h.phase, handoverDraining)
	delete(be.localHandovers, g)
	ln := be.lineFor(be.slotOf(t.Key), t.Key)
	before := ln.first()
	for _, member := range t.Members() {
		if member.State() != lock.Waiting || member.IsReentry() {
			continue
		}
		g.Dismiss(member)
		x := ticketOf(member)
		x.line = ln
		x.SetLine(&ln.Line)
		x.status.PutBack()
		for before != nil && before.Seq < x.Seq {
			before = before.next()
		}
		if before == nil {
			ln.Push(x.Lease)
		} else {
			ln.Insert(x.Lease, before.Lease)
		}
		if (t.State() == lock.Held || t.State() == lock.Leaving) && h.phase != handoverDenied {
			x.status.HandoverCallSent()
			h.dismissed = append(h.dismissed, x)
		} else {
			be.requeue(x)
		}
	}
	if len(h.dismissed) > 0 {
		be.recheckBy(ln, now, t.TTL)
		be.sendHandoverCall(g)
	}
	be.dropIfIdle(ln, now)
	be.passOn(g, now)
}

// The join delay keeps the callers of a quick local handover together when they want the key again. Their joins wait for the
// local handover's release and travel in its batch.
//
// Only one batch of a line's joins is in flight at a time. If the local handover's first caller joined at once, the
// others would be held back until it is answered, and the last would be held back behind those, for a second round
// trip. By then the next process has had its turn, and its first caller may get ahead although it came later.
//
// Invariant: a timer ends the delay after one round trip, and the delay does not begin while a newcomer is held back
// already. So a newcomer does not wait for a batch of joins first, and then for the delay.

// delayJoins holds back the newcomers to a ticket's key, until endJoinDelay or for one round trip. That is as long as
// the local handover's request took, unless requests are usually quicker.
func (be *Backend) delayJoins(t *ticket, took time.Duration) {
	ln := t.currentLine()
	if ln == nil || ln.unsent != nil || ln.delaysJoins() {
		return
	}
	var timer *time.Timer
	timer = be.Mu.After(min(took, be.shardOf(ln.slot).RTT().Latency()), func() {
		if ln.waitState.joinDelay == timer {
			be.endJoinDelay(ln, time.Now())
		}
	})
	ln.ensureWait().joinDelay = timer
}

// endJoinDelay sends the joins that delayJoins has held back, if any. The line may be nil.
func (be *Backend) endJoinDelay(ln *line, now time.Time) {
	if ln != nil && ln.delaysJoins() {
		ln.waitState.joinDelay.Stop()
		ln.waitState.joinDelay = nil
		be.sendUnsent(ln, now)
	}
}
