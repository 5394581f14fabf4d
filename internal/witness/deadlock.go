package witness

import (
	"fmt"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// Edge is that of the public package, which says what it has.
type Edge struct {
	Key            string
	Holder, Waiter inspect.Party
}

const (

	// maxLinks is how long a circle may be that is found.
	maxLinks = 100
)

// Every link of a circle is known to one manager: that its lock is held, by which session, and what that waits for. So
// none has to be written down in Redis, where it could be out of date: see protocol.Chase. Each
// wait and each hold has a number that never comes back in its manager.
//
// Invariants: a call fails only if all links of its circle were there at one moment. Of one circle only the
// youngest wait fails, and all managers agree on which that is.

// Chase begins to look for a deadlock from a tenure that waits.
func (m *Witness) Chase(l *lock.Tenure) { m.beginChase(l, nil) }

// beginChase sends a chase from a lock that waits, for the first time or once more.
func (m *Witness) beginChase(l *lock.Tenure, before []uint64) {
	if l.State() == lock.Waiting && l.BlockedOn() == l {
		m.chase(protocol.Chase{Manager: m.ID, Wait: l.Seq, Before: before}, l)
	}
}

// chase sends a chase on: from a lock that waits here to those who have its key.
func (m *Witness) chase(c protocol.Chase, l *lock.Tenure) {
	if len(c.Links) == maxLinks {
		return
	}
	m.Desk.AskOf(l.Key, func(s protocol.Standing, err error) {
		if err != nil || l.State() != lock.Waiting || m.Closed || s.OfPermits() {
			return
		}
		holders := []string{s.Holder}
		if s.IsShared() {
			holders = nil
			for _, x := range s.Sharers {
				holders = append(holders, x.Value)
			}
		}
		for _, value := range holders {
			manager, number, ok := ownvalue.Parse(value)
			if !ok {
				continue
			}
			next := c
			next.Links = append(slices.Clip(c.Links), protocol.Link{
				Key:    []byte(l.Key),
				Waiter: protocol.End{Manager: m.ID, Number: l.Seq, ID: ownvalue.ID(l.Value), Since: l.Began.UnixMicro()},
				Holder: protocol.End{Manager: manager, Number: number, ID: ownvalue.ID(value)},
			})
			m.notify(manager, next, func() { m.chased(next) })
		}
	})
}

// notify sends a message to another manager, or calls here, once the caller is done, if it is this one.
func (m *Witness) notify(manager string, message fmt.Stringer, here func()) {
	if manager == m.ID {
		m.Mu.Later(func() {
			m.Mu.Lock()
			defer m.Exit()
			here()
		})
		return
	}
	for _, r := range m.Desk.Runners() {
		r.Send(&inspect.Errand{Args: []any{"publish", protocol.NoticeChannel + manager, message.String()}})
	}
}

// chased takes in a chase that has come to a lock of this manager.
func (m *Witness) chased(c protocol.Chase) {
	holder := c.Links[len(c.Links)-1].Holder
	if m.Closed || !m.isFirstCopy(c) {
		return
	}
	for l := range m.AllHeld {
		if !l.InSession() || l.IsLeft() || l.InRedis().Seq != holder.Number || ownvalue.ID(l.Value) != holder.ID {
			continue
		}
		wait := l.BlockedOn()
		switch {
		case wait == nil: // it is at work
		case c.Manager == m.ID && c.Wait == wait.Seq:
			m.cameBack(c, wait)
		case !slices.ContainsFunc(c.Links, func(link protocol.Link) bool { // a circle that others are in
			return link.Waiter.Manager == m.ID && link.Waiter.Number == wait.Seq
		}):
			m.chase(c, wait)
		}
	}
}

// isFirstCopy reports whether a chase comes for the first time: in a quorum each node passes it on.
func (m *Witness) isFirstCopy(c protocol.Chase) bool {
	if len(m.sources) == 1 {
		return true
	}
	text := c.String()
	if m.chases[text] {
		return false
	}
	if m.chases == nil || len(m.chases) > 1000 {
		m.chases = make(map[string]bool)
	}
	m.chases[text] = true
	return true
}

// cameBack takes in a chase that began with a lock which waits here, and has found a circle.
func (m *Witness) cameBack(c protocol.Chase, l *lock.Tenure) {
	if !c.IsSecond() {
		if c.Before == nil {
			m.beginChase(l, c.Digest())
		}
		return
	}
	youngest := slices.MaxFunc(c.Links, func(a, b protocol.Link) int { return a.Waiter.Compare(b.Waiter) }).Waiter
	if youngest.Manager != m.ID || youngest.Number != l.Seq {
		m.notify(youngest.Manager, protocol.Suspect{Manager: youngest.Manager, Wait: youngest.Number}, func() { m.suspected(youngest.Number) })
		return
	}
	managers := make(map[string]bool)
	for _, link := range c.Links {
		managers[link.Holder.Manager] = true
	}
	m.Desk.Acquaint(managers, func() {
		if l.State() == lock.Waiting {
			l.BreakDeadlock(m.deadlockOf(c))
		}
	})
}

// suspected takes in that one who waits here may have to give way.
func (m *Witness) suspected(number uint64) {
	m.Lines(func(ln *lock.Line) {
		for l := ln.First; l != nil; l = l.Next {
			for _, each := range append(l.Members(), l) {
				if each.Seq == number && !each.IsCohort() {
					m.beginChase(each, nil)
				}
			}
		}
	})
}

func (m *Witness) deadlockOf(c protocol.Chase) error {
	var cycle []Edge
	party := func(end protocol.End) (p inspect.Party) {
		p.ID = end.ID
		m.Desk.Name(&p, end.Manager)
		return p
	}
	for _, link := range c.Links {
		waiter := party(link.Waiter)
		waiter.Since = time.UnixMicro(link.Waiter.Since)
		cycle = append(cycle, Edge{Key: string(link.Key), Holder: party(link.Holder), Waiter: waiter})
	}
	return NewDeadlockError(cycle)
}
