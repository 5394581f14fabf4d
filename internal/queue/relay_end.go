package queue

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// This file handles the end of a relay, and what becomes of its waiting members.

// placeKnown continues with a waiter after Redis was asked about its place in the queue.
func (k *Keeper) placeKnown(t *ticket, stands bool) {
	switch {
	case t.State() == lock.Leaving && !t.releasing:
		k.cleanUp(t) // which was waiting for this answer
	case t.State() == lock.Waiting && !stands:
		k.standAgain(t)
	case t.doubt:
		k.confirm(t)
	}
}

// endLeft releases what is left of a key that was lost between two holders of a relay, since nobody will unlock it. An
// unanswered request may have prolonged the lease.
func (k *Keeper) endLeft(t *ticket) {
	if !t.IsLeft() || t.Cohort.Relay == nil || relayOf(t.Cohort).holder != nil || t.Cohort.Held() > 0 {
		return
	}
	time.AfterFunc(t.Promised(), func() {
		k.Mu.Lock()
		defer k.Exit()
		if t.State() == lock.Lost && !k.Closed {
			t.End()
		}
	})
}

// standAgain restores a waiter's place in the queue, if it has lost it.
func (k *Keeper) standAgain(t *ticket) {
	t.returned = true
	if t.inFlight {
		t.doubt = true
	} else {
		k.sendAcquire(&op{kind: opAcquire, ticket: t, join: true, rejoin: true})
	}
}

// dissolve puts the waiting members of a relay back into the line. As long as the key is the relay's, nobody else can
// get it before they are back.
func (k *Keeper) dissolve(c *lock.Cohort) {
	r, t, now := relayOf(c), ticketOf(c.Tenure), time.Now()
	r.over = true
	delete(k.relays, c)
	ln := k.lineIn(t.line.slot, t.Key)
	before := ln.first()
	for _, member := range t.Members() {
		if member.State() != lock.Waiting || member.IsGuest() {
			continue
		}
		c.Dismiss(member)
		x := ticketOf(member)
		x.Line, x.line, x.joined, x.trace = &ln.Line, ln, true, true
		for before != nil && before.Seq < x.Seq {
			before = before.next()
		}
		if before == nil {
			ln.Push(x.Tenure)
		} else {
			ln.Insert(x.Tenure, before.Tenure)
		}
		if (t.State() == lock.Held || t.State() == lock.Leaving) && !r.barred {
			x.inFlight = true
			r.back = append(r.back, x)
		} else {
			k.standAgain(x)
		}
	}
	if len(r.back) > 0 {
		k.lookBy(ln, now, t.TTL)
		k.askWhoFollows(c)
	}
	k.tidy(ln, now)
	k.passOn(c, now)
}
