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

// Edge mirrors redislock.Edge, which documents the fields.
type Edge struct {
	Key            string
	Holder, Waiter inspect.Party
}

const (

	// maxLinks is the length of the longest cycle that can be found.
	maxLinks = 100
)

// Every link of a cycle is known to one manager: that its lock is held, by which session, and what that session waits
// for. So no link has to be stored in Redis, where it could be out of date: see protocol.Chase. Each wait and each hold
// has a number that its manager never reuses.
//
// Invariants: a call fails only if all links of its cycle existed at one moment. Only the youngest wait of a cycle
// fails, and all managers agree on which that is.

// Chase begins to look for a deadlock from a tenure that waits.
func (w *Witness) Chase(t *lock.Tenure) { w.beginChase(t, nil) }

// beginChase sends a chase from a lock that waits, for the first time or once more.
func (w *Witness) beginChase(t *lock.Tenure, before []uint64) {
	if t.State() == lock.Waiting && t.BlockedOn() == t {
		w.chase(protocol.Chase{Manager: w.ID, Wait: t.Seq, Before: before}, t)
	}
}

// chase forwards a chase from a lock that waits here to the holders of its key.
func (w *Witness) chase(c protocol.Chase, t *lock.Tenure) {
	if len(c.Links) == maxLinks {
		return
	}
	w.Desk.AskOf(t.Key, func(s protocol.Standing, err error) {
		if err != nil || t.State() != lock.Waiting || w.Closed || s.OfPermits() {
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
				Key:    []byte(t.Key),
				Waiter: protocol.End{Manager: w.ID, Number: t.Seq, ID: ownvalue.ID(t.Value), Since: t.Began.UnixMicro()},
				Holder: protocol.End{Manager: manager, Number: number, ID: ownvalue.ID(value)},
			})
			w.notify(manager, next, func() { w.chased(next) })
		}
	})
}

// notify sends a message to another manager. If the recipient is this manager, it calls the function here instead, once
// the caller is done.
func (w *Witness) notify(manager string, message fmt.Stringer, here func()) {
	if manager == w.ID {
		w.Mu.Later(func() {
			w.Mu.Lock()
			defer w.Exit()
			here()
		})
		return
	}
	for _, r := range w.Desk.Runners() {
		r.Send(&inspect.Errand{Args: []any{"publish", protocol.NoticeChannel + manager, message.String()}})
	}
}

// chased handles a chase that has come to a lock of this manager.
func (w *Witness) chased(c protocol.Chase) {
	last := c.Links[len(c.Links)-1]
	holder := last.Holder
	if w.Closed || !w.isFirstCopy(c) {
		return
	}
	for t := range w.HeldOn(string(last.Key)) {
		if !t.InSession() || t.IsLeft() || t.InRedis().Seq != holder.Number || ownvalue.ID(t.Value) != holder.ID {
			continue
		}
		wait := t.BlockedOn()
		switch {
		case wait == nil: // it is at work
		case c.Manager == w.ID && c.Wait == wait.Seq:
			w.cameBack(c, wait)
		case !slices.ContainsFunc(c.Links, func(link protocol.Link) bool { // a cycle that others are in
			return link.Waiter.Manager == w.ID && link.Waiter.Number == wait.Seq
		}):
			w.chase(c, wait)
		}
	}
}

// isFirstCopy reports whether a chase comes for the first time: in a quorum each node passes it on.
func (w *Witness) isFirstCopy(c protocol.Chase) bool {
	if len(w.sources) == 1 {
		return true
	}
	text := c.String()
	if w.chases[text] {
		return false
	}
	if w.chases == nil || len(w.chases) > 1000 {
		w.chases = make(map[string]bool)
	}
	w.chases[text] = true
	return true
}

// cameBack handles a chase that began with a lock which waits here, and has found a cycle.
func (w *Witness) cameBack(c protocol.Chase, t *lock.Tenure) {
	if !c.IsSecond() {
		if c.Before == nil {
			w.beginChase(t, c.Digest())
		}
		return
	}
	youngest := slices.MaxFunc(c.Links, func(a, b protocol.Link) int { return a.Waiter.Compare(b.Waiter) }).Waiter
	if youngest.Manager != w.ID || youngest.Number != t.Seq {
		w.notify(youngest.Manager, protocol.Suspect{Manager: youngest.Manager, Wait: youngest.Number}, func() { w.suspected(youngest.Number) })
		return
	}
	managers := make(map[string]bool)
	for _, link := range c.Links {
		managers[link.Holder.Manager] = true
	}
	w.Desk.Acquaint(managers, func() {
		if t.State() == lock.Waiting {
			t.BreakDeadlock(w.deadlockOf(c))
		}
	})
}

// suspected handles the notice that a local waiter may have to give way.
func (w *Witness) suspected(number uint64) {
	w.Lines(func(ln *lock.Line) {
		for t := ln.First; t != nil; t = t.Next {
			for _, each := range append(t.Members(), t) {
				if each.Seq == number && !each.IsCohort() {
					w.beginChase(each, nil)
				}
			}
		}
	})
}

func (w *Witness) deadlockOf(c protocol.Chase) error {
	var cycle []Edge
	party := func(end protocol.End) (p inspect.Party) {
		p.ID = end.ID
		w.Desk.Name(&p, end.Manager)
		return p
	}
	for _, link := range c.Links {
		waiter := party(link.Waiter)
		waiter.Since = time.UnixMicro(link.Waiter.Since)
		cycle = append(cycle, Edge{Key: string(link.Key), Holder: party(link.Holder), Waiter: waiter})
	}
	return NewDeadlockError(cycle)
}
