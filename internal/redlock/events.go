package redlock

import (
	"maps"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/keyspace"
	"github.com/redislock/redislock/internal/lock"
)

// events is the subscription to one node's keyspace events. It implements pubsub.User. Events only shorten a wait:
// without them, a waiter polls.
type events struct {
	keyspace.Events[*line]
	node *node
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

// unwatch unsubscribes from the events of a line's key on all nodes.
func (be *Backend) unwatch(ln *line) {
	ln.watched = false
	for _, n := range be.Servers {
		n.events.Unwatch(ln.Key)
	}
}

// IsUnused reports whether no key is watched.
func (e *events) IsUnused() bool { return len(e.Watched) == 0 }

// HasEnded reports whether the manager has ended or the node's client was closed.
func (e *events) HasEnded() bool { return e.node.backend.ClientErr != nil || e.node.HasEnded() }

// Channels returns the channels of the watched keys.
func (e *events) Channels() (first, others []string) {
	return nil, slices.Collect(maps.Keys(e.Watched))
}

// LeaveUnneeded, Left, OnRedirect and OnIdle do nothing: they concern grant channels, which a quorum does not have.
func (e *events) LeaveUnneeded()   {}
func (e *events) Left(string)      {}
func (e *events) OnRedirect(error) {}
func (e *events) OnIdle()          {}

// Interrupted handles the failure of the connection.
func (e *events) Interrupted(err error, first bool) {
	be := e.node.backend
	e.node.ForgetClock() // the next connection may lead to another server
	e.Reset()
	for _, ln := range e.Watched {
		if ln.contest != nil {
			ln.contest.SetSubscribed(e.node.index, false)
		}
	}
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

// Opened records that the channel's events arrive from now on. Once a majority of nodes is subscribed, the first waiter
// votes again: a holder may have released the key after the waiter's last vote, and before the subscription.
func (e *events) Opened(channel string) error {
	be := e.node.backend
	be.Mu.LockFirst()
	defer be.Mu.UnlockAndRun()
	ln := e.Watched[channel]
	if ln == nil || be.Closed() {
		return nil
	}
	c := be.contestOf(ln)
	c.SetSubscribed(e.node.index, true)
	switch {
	case be.subscribedNodes(c) != be.majority || ln.first() == nil:
	case ln.first().isVoting():
		c.RequestRevote()
	default:
		be.compete(ln, time.Now())
	}
	return nil
}

// OnMessage handles an event of a key.
func (e *events) OnMessage(channel, event string) {
	e.node.backend.Mu.LockFirst()
	defer e.node.backend.Mu.UnlockAndRun()
	e.RecordEvent(event)
	if keyspace.FreeingEvents[event] {
		e.node.backend.onKeyFreed(e, channel)
	} else if event == "expire" {
		e.node.backend.onKeyTaken(e, channel)
	}
}

// onKeyFreed handles an event that says that the key is free on a node. The first waiter votes only once a majority is
// free, and after a random delay, because all other managers receive the event too.
func (be *Backend) onKeyFreed(e *events, channel string) {
	ln := e.Watched[channel]
	if ln == nil || be.Closed() {
		return
	}
	now, c := time.Now(), be.contestOf(ln)
	c.RecordFreed(e.node.index, now)
	if !ln.isVoteScheduled() || ln.voteAt.Sub(now) <= c.JitterRange(now) || c.YieldUntil.After(now) {
		return // the waiter is voting, is about to vote, or yields to other managers
	}
	if free := c.MajorityFreeAt(be.majority); !free.IsZero() && !free.After(now) {
		from := ln.voteAt
		be.compete(ln, now.Add(c.Jitter(now)))
		ln.voteAtBeforeEvent = from
	}
}

// voteDelayAfterKeyTaken postpones a vote if another manager took the key first, so that the vote finds the new holder.
const voteDelayAfterKeyTaken = 20 * time.Millisecond

// onKeyTaken handles an event that says that the key has a new lease on a node. It postpones a vote that onKeyFreed has
// scheduled, if no majority is free any more.
func (be *Backend) onKeyTaken(e *events, channel string) {
	ln := e.Watched[channel]
	broughtForward := ln != nil && ln.isVoteScheduled() && !ln.voteAtBeforeEvent.IsZero()
	if !broughtForward || be.Closed() {
		return
	}
	now, c := time.Now(), ln.contest
	c.RecordTaken(e.node.index)
	if free := c.MajorityFreeAt(be.majority); free.IsZero() || free.After(now) {
		be.compete(ln, now.Add(min(voteDelayAfterKeyTaken, ln.voteAtBeforeEvent.Sub(now))))
	}
}
