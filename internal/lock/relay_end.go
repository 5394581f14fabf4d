package lock

import "time"

// How a relay ends, and what becomes of those who followed in it. The caller of everything here holds m.mu.

// placeKnown goes on with a waiter about whose place in the line Redis was asked.
func (m *Manager) placeKnown(l *Lock, stands bool) {
	switch {
	case l.state == leaving && !l.releasing:
		m.keeper.cleanUp(l) // which was waiting for this answer
	case l.state == waiting && !stands:
		m.standAgain(l)
	case l.doubt:
		m.confirm(l)
	}
}

// endLost has what is left of the key go to the next once he has unlocked it who has lost it.
func (m *Manager) endLost(l *Lock) {
	if l.isMember() && l.cohort.relay != nil && l.cohort.lock.state == lost {
		m.end(l.cohort.lock)
	}
}

// endLeft has what is left of the key go to the next if it was lost between two of them: nobody will unlock it. A request
// that was not answered may have prolonged the lease.
func (m *Manager) endLeft(l *Lock) {
	if !l.left || l.cohort.relay == nil || l.cohort.relay.holder != nil {
		return
	}
	time.AfterFunc(l.promised(), func() {
		m.mu.Lock()
		defer m.exit()
		if l.state == lost && !m.closed {
			m.end(l)
		}
	})
}

// standAgain has a waiter take the place in the line again that he had, if he has lost it.
func (m *Manager) standAgain(l *Lock) {
	l.returned = true
	if l.inFlight {
		l.doubt = true
	} else {
		m.sendAcquire(&op{kind: opAcquire, lock: l, join: true, rejoin: true})
	}
}

// leaveRelay has one who has the lock go on with it alone.
func (m *Manager) leaveRelay(l *Lock) {
	if c := l.cohort; c != nil && c.relay != nil && l.state != waiting {
		m.dissolve(c)
	}
}

// dissolve has those who wait in a relay stand in the line again. As long as the key is theirs it cannot go to
// anybody else before that.
func (m *Manager) dissolve(c *cohort) {
	r, l, now := c.relay, c.lock, time.Now()
	r.over = true
	delete(m.relays, c)
	ln := m.lineOf(l.key)
	before := ln.first
	for _, x := range l.members() {
		if x.state != waiting || x.guest {
			continue
		}
		c.removeInOrder(x)
		x.cohort, x.cohortAt, x.line, x.joined, x.trace = nil, 0, ln, true, true
		for before != nil && before.seq < x.seq {
			before = before.next
		}
		if before == nil {
			ln.push(x)
		} else {
			ln.insert(x, before)
		}
		if (l.state == held || l.state == leaving) && !r.barred {
			x.inFlight = true
			r.back = append(r.back, x)
		} else {
			m.standAgain(x)
		}
	}
	if len(r.back) > 0 {
		m.lookBy(ln, now, l.ttl)
		m.askWhoFollows(c)
	}
	m.tidy(ln, now)
	m.passOn(c, now)
}
