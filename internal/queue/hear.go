package queue

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

// What follows from what a subscription hears.

// Postponed asks again for what may have been refused.
func (e *events) Postponed(ps *redis.PubSub) {
	e.s.m.Mu.Lock()
	defer e.s.m.Exit()
	if !e.IsOver(ps) {
		return // a new connection asks for all
	}
	for channel, sl := range e.slots {
		if !sl.ready {
			e.Change(channel, true)
		}
	}
	e.WatchAgain()
}

// Opened: from here on messages of the channel arrive. Those before may have
// been missed.
func (e *events) Opened(channel string) error {
	k := e.s.m
	k.Mu.Lock()
	defer k.Exit()
	sl := e.slots[channel]
	switch {
	case sl == nil:
		e.look(channel)
	case sl.ready:
		return errors.New("subscription was renewed unasked")
	default:
		sl.ready, sl.readyAt = true, time.Now()
		sl.doubt()
		k.probe(sl)
		for _, ln := range sl.lines {
			k.look(ln)
			k.pump(ln, time.Now())
		}
	}
	return nil
}

// Left: the slot of a grant channel has left the server.
func (e *events) Left(channel string) {
	k := e.s.m
	k.Mu.Lock()
	defer k.Exit()
	if sl := e.slots[channel]; sl != nil {
		e.astray(sl)
	}
}

// Misplaced takes in that a slot is not the server's: "MOVED slot address".
func (e *events) Misplaced(err error) {
	k := e.s.m
	k.Mu.Lock()
	defer k.Exit()
	var number uint16
	if _, scanned := fmt.Sscanf(err.Error(), "MOVED %d ", &number); scanned != nil {
		return
	}
	if sl := k.slots[number]; sl != nil && e.slots[sl.channel] == sl {
		e.astray(sl)
	}
}

// astray has the slot looked for elsewhere. The caller holds the mutex.
func (e *events) astray(sl *slot) {
	e.s.m.unlisten(sl)
	e.s.m.topology.suspect(e.s.m)
}

// told takes in a message on a grant channel.
func (e *events) told(channel, message string) {
	kind, rest, _ := strings.Cut(message, " ")
	switch kind {
	case "look":
		e.passedOver(channel, rest)
	case "share":
		e.granted(protocol.DecodeShares(rest))
	case "limit":
		e.limited(channel, rest)
	default:
		g, err := protocol.DecodeGrant(message)
		e.granted([]protocol.Grant{g}, err)
	}
}

// granted takes in that waiters here were made holders.
func (e *events) granted(grants []protocol.Grant, err error) {
	k := e.s.m
	if err != nil {
		k.Log.Warn("redislock: grant message not understood", "error", err)
		return
	}
	k.Mu.Lock()
	defer k.Exit()
	for _, g := range grants {
		if !k.Closed {
			k.grantedElsewhere(g, e.s, time.Now())
		}
	}
}

// limited takes in that somebody here was sent away, who can never have his permits.
func (e *events) limited(channel, key string) {
	k := e.s.m
	k.Mu.Lock()
	defer k.Exit()
	sl := e.slots[channel]
	if sl == nil || k.Closed {
		return
	}
	if ln := sl.lines[key]; ln != nil {
		k.askOfLimit(ln)
	}
}

// passedOver takes in that a waiter here was skipped, or a line left alone, since the
// server that serves the key does not hear this manager: the message has come by way
// of one of its replicas. Or the key comes free sooner than was said: see rest.lua.
func (e *events) passedOver(channel, key string) {
	k := e.s.m
	k.Mu.Lock()
	defer k.Exit()
	sl := e.slots[channel]
	if sl == nil || k.Closed {
		return
	}
	sl.doubt()
	k.probe(sl)
	if ln := sl.lines[key]; ln != nil {
		ln.lookAgain = ln.lookAgain || ln.acquiring > 0 // what that is answered may be from before
		k.look(ln)
	}
}

// refuseWaiters fails those who cannot wait because grants cannot arrive.
func (k *Keeper) refuseWaiters(sl *slot, err error) {
	for _, ln := range sl.lines {
		for t := ln.unsent; t != nil; t = ln.unsent {
			t.Abandon(err)
		}
	}
}
