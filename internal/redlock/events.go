package redlock

import (
	"maps"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/keyspace"
	"github.com/redislock/redislock/internal/lock"
)

// events is the subscription to one node. It implements pubsub.User. Events only shorten a wait: a waiter that hears
// none polls.
type events struct {
	keyspace.Events[*line]
	s *node
}

// watch subscribes to the events of a line's key on all nodes.
func (be *Backend) watch(ln *line) {
	if be.Opts.Keyspace == lock.KeyspaceOff {
		return
	}
	ln.watched = true
	for _, n := range be.Servers {
		n.events.Watch(ln.Key, ln)
		n.events.Start()
	}
}

// unwatch ends what watch began.
func (be *Backend) unwatch(ln *line) {
	ln.watched = false
	for _, n := range be.Servers {
		n.events.Unwatch(ln.Key)
	}
}

// IsUnused reports whether no key is watched.
func (e *events) IsUnused() bool { return len(e.Watched) == 0 }

// HasEnded reports whether the manager has ended or the node's client was closed.
func (e *events) HasEnded() bool { return e.s.backend.Ended != nil || e.s.HasEnded() }

// Channels returns the channels of the watched keys.
func (e *events) Channels() (first, others []string) {
	return nil, slices.Collect(maps.Keys(e.Watched))
}

// LeaveUnneeded and the next three methods do nothing: they concern grant channels, which a quorum does not have.
func (e *events) LeaveUnneeded()   {}
func (e *events) Left(string)      {}
func (e *events) OnRedirect(error) {}
func (e *events) OnIdle()          {}

// Interrupted handles the failure of the connection.
func (e *events) Interrupted(err error, first bool) {
	be := e.s.backend
	e.s.ForgetClock() // the next connection may lead to another server
	e.Reset()
	be.eventsLost(e)
	if first && !be.Closed() && !e.IsUnused() {
		be.Warn("subscription interrupted", "error", err)
	}
}

// OnBusy asks again for the watched channels, unless the connection has been replaced.
func (e *events) OnBusy(conn *redis.PubSub) {
	if e.IsCurrent(conn) { // a new connection asks for all channels anyway
		e.Resubscribe()
	}
}

// Opened handles the confirmation of a subscription.
func (e *events) Opened(channel string) error {
	e.s.backend.Mu.LockFirst()
	defer e.s.backend.Exit()
	e.s.backend.watching(e, channel)
	return nil
}

// OnMessage handles an event of a key.
func (e *events) OnMessage(channel, event string) {
	e.s.backend.Mu.LockFirst()
	defer e.s.backend.Exit()
	e.RecordEvent()
	if keyspace.FreeingEvents[event] {
		e.s.backend.freed(e, channel)
	} else if event == "expire" {
		e.s.backend.taken(e, channel)
	}
}

// watching records that the channel's events arrive from now on. Earlier ones may have been missed.
func (be *Backend) watching(e *events, channel string) {
	ln := e.Watched[channel]
	if ln == nil || be.Closed() {
		return
	}
	c := be.contestOf(ln)
	c.SetHears(slices.Index(be.Servers, e.s), true)
	if be.heard(c) != be.majority || ln.first() == nil {
		return
	}
	if b := ln.first().ballot; b != nil && b.vote != nil {
		c.VoteAgain()
	} else {
		be.compete(ln, time.Now())
	}
}

// eventsLost records that a node's events no longer arrive.
func (be *Backend) eventsLost(e *events) {
	node := slices.Index(be.Servers, e.s)
	for _, ln := range e.Watched {
		if ln.contest != nil {
			ln.contest.SetHears(node, false)
		}
	}
}

// freed handles an event that says that the key is free on a node. The first waiter wakes only once a majority is free,
// and after a random delay, because all other managers have heard the event too.
func (be *Backend) freed(e *events, channel string) {
	ln := e.Watched[channel]
	if ln == nil || be.Closed() {
		return
	}
	now := time.Now()
	c, node := be.contestOf(ln), slices.Index(be.Servers, e.s)
	c.Freed(node, now)
	if ln.first() == nil || ln.voteAt.IsZero() || ln.voteAt.Sub(now) <= c.Spread(now) || c.Yield.After(now) {
		return // voting, or about to, or after the others
	}
	if free := c.MajorityFree(be.majority); !free.IsZero() && !free.After(now) {
		from := ln.voteAt
		be.compete(ln, now.Add(c.Delay(now)))
		ln.wokenFrom = from
	}
}

// takenPause is how long a vote is put off if another manager was quicker. It then finds out who holds the key.
const takenPause = 20 * time.Millisecond

// taken handles an event that says that the key has a new lease on a node. It puts off a vote that freed has scheduled,
// if that has become hopeless.
func (be *Backend) taken(e *events, channel string) {
	ln := e.Watched[channel]
	if ln == nil || be.Closed() || ln.wokenFrom.IsZero() || ln.voteAt.IsZero() || ln.first() == nil {
		return
	}
	now, c := time.Now(), ln.contest
	c.Taken(slices.Index(be.Servers, e.s))
	if free := c.MajorityFree(be.majority); free.IsZero() || free.After(now) {
		be.compete(ln, now.Add(min(takenPause, ln.wokenFrom.Sub(now))))
	}
}
