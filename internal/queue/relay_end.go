package queue

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// How a relay ends, and what becomes of those who followed in it. The caller of everything here holds the mutex.

// placeKnown goes on with a waiter about whose place in the line Redis was asked.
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

// endLeft has what is left of the key go to the next if it was lost between two of them: nobody will unlock it. A request
// that was not answered may have prolonged the lease.
func (k *Keeper) endLeft(t *ticket) {
	if !t.IsLeft() || t.Cohort.Relay == nil || relayOf(t.Cohort).holder != nil {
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

// standAgain has a waiter take the place in the line again that he had, if he has lost it.
func (k *Keeper) standAgain(t *ticket) {
	t.returned = true
	if t.inFlight {
		t.doubt = true
	} else {
		k.sendAcquire(&op{kind: opAcquire, lock: t, join: true, rejoin: true})
	}
}

// dissolve has those who wait in a relay stand in the line again. As long as the key is theirs it cannot go to
// anybody else before that.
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
