package queue

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// How a relay ends, and what becomes of those who followed in it. The caller of everything here holds the mutex.

// placeKnown goes on with a waiter about whose place in the line Redis was asked.
func (m *Keeper) placeKnown(l *ticket, stands bool) {
	switch {
	case l.State() == lock.Leaving && !l.releasing:
		m.cleanUp(l) // which was waiting for this answer
	case l.State() == lock.Waiting && !stands:
		m.standAgain(l)
	case l.doubt:
		m.confirm(l)
	}
}

// endLeft has what is left of the key go to the next if it was lost between two of them: nobody will unlock it. A request
// that was not answered may have prolonged the lease.
func (m *Keeper) endLeft(l *ticket) {
	if !l.IsLeft() || l.Cohort.Relay == nil || relayOf(l.Cohort).holder != nil {
		return
	}
	time.AfterFunc(l.Promised(), func() {
		m.Mu.Lock()
		defer m.Exit()
		if l.State() == lock.Lost && !m.Closed {
			l.End()
		}
	})
}

// standAgain has a waiter take the place in the line again that he had, if he has lost it.
func (m *Keeper) standAgain(l *ticket) {
	l.returned = true
	if l.inFlight {
		l.doubt = true
	} else {
		m.sendAcquire(&op{kind: opAcquire, lock: l, join: true, rejoin: true})
	}
}

// dissolve has those who wait in a relay stand in the line again. As long as the key is theirs it cannot go to
// anybody else before that.
func (m *Keeper) dissolve(c *lock.Cohort) {
	r, l, now := relayOf(c), ticketOf(c.Tenure), time.Now()
	r.over = true
	delete(m.relays, c)
	ln := m.lineIn(l.line.slot, l.Key)
	before := ln.first()
	for _, member := range l.Members() {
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
		if (l.State() == lock.Held || l.State() == lock.Leaving) && !r.barred {
			x.inFlight = true
			r.back = append(r.back, x)
		} else {
			m.standAgain(x)
		}
	}
	if len(r.back) > 0 {
		m.lookBy(ln, now, l.TTL)
		m.askWhoFollows(c)
	}
	m.tidy(ln, now)
	m.passOn(c, now)
}
