package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/history"
)

// The turns of the parked waiters are where a lost grant shows, since no lease ends to make up for it. So some faults
// come once more just then. Each function here whose name ends in AtTurns is such a fault: it frees the keys, and returns
// when all is healed. Episodes that exist for such a fault alone begin with a reset of one worker's connections, so that
// not every subscription is its manager's first.

// heldAtTurns is how long a parked waiter holds its key under these faults, so that the line outlasts them.
const heldAtTurns = 150 * time.Millisecond

// cutOffAtTurns has one worker skipped. Its waiters have to come back to the places that they had (G2).
func cutOffAtTurns(e *episode) {
	places := e.parkedPlaces()
	e.disconnect("w0.", e.proxies[:1])
	e.openGates()
	time.Sleep(heldAtTurns / 2)
	e.proxies[0].heal()
	for range 20 {
		e.checkPlaces(places)
		time.Sleep(heldAtTurns / 4)
	}
}

// allCutOffAtTurns releases the keys while the masters hear nobody, as after a failover. The lines have to stay (G2).
func allCutOffAtTurns(e *episode) {
	e.disconnect("", e.proxies[:])
	e.awaitSilence()
	places := e.parkedPlaces()
	e.openGates()
	left := e.parkedPlaces()
	e.judge("G2", "parked waiters", len(left) >= len(places), "a release that nobody heard left %d of %d waiters in line", len(left), len(places))
	e.healNetwork()
}

// grantsLostAtTurns has the first grants sent to connections that deliver nothing any more, and break later.
func grantsLostAtTurns(e *episode) {
	e.count("grants lost", "")
	for _, worker := range e.proxies {
		worker.forget()
	}
	e.openGates()
	time.Sleep(heldAtTurns)
	e.healNetwork()
}

// repliesLostAtTurns cuts many connections instead of passing a reply or a message.
func repliesLostAtTurns(e *episode) {
	e.count("lost replies", "")
	var lossy sync.WaitGroup
	lossy.Go(func() { forAWhile(e.proxies[:], weather{loseReply: 0.2}, 6*heldAtTurns) })
	e.openGates()
	lossy.Wait()
}

// failoverAtTurns releases the keys at a new master, without waiting for the managers to find it.
func failoverAtTurns(e *episode) {
	e.site.(failingOver).handOver(e)
	e.openGates()
}

// movesAtTurns has all slots migrate while their lines move on.
func movesAtTurns(e *episode) {
	e.openGates()
	for key := range e.site.keys() {
		e.move(key, 2*heldAtTurns)
	}
}

// deletedAtTurns frees the keys as a program does that knows nothing of lines. Only keyspace events tell of that.
func deletedAtTurns(e *episode) {
	e.count("foreign release", nobody)
	e.openedAt = history.Now()
	for _, key := range e.site.keys() {
		e.undo(e.site.master(key), "del", parkedOf(key))
	}
}

// busyAtTurns has the server turn busy while the manager that uses keyspace events subscribes again: after it has read
// the server's flags, and before it asks for the events. Then the keys are freed in a way that only events tell of.
func busyAtTurns(e *episode) {
	const oneWay, readsFlags = 40 * time.Millisecond, "config|get"
	e.disconnect("w0.", e.proxies[:1])
	before, err := e.callsOf(context.Background(), readsFlags)
	e.must(err)
	e.proxies[0].set(weather{delay: oneWay})
	e.must(until("the flags are read", func(ctx context.Context) error {
		if now, err := e.callsOf(ctx, readsFlags); err != nil || now == before {
			return cmp.Or(err, errors.New("nobody has read them"))
		}
		return nil
	}))
	busy(e, e.site.masters())
	e.healNetwork()
	time.Sleep(time.Second) // a manager that is still subscribing would look at its line anyway, and need no event
	deletedAtTurns(e)
}

// linesLostAtTurns has the servers lose the lines and the connections, as a restart without data does, but not the
// keys. The waiters have to form the lines again, each in its old place (G2).
func linesLostAtTurns(e *episode) {
	places := e.parkedPlaces()
	e.disconnect("", e.proxies[:])
	for _, key := range e.site.keys() {
		e.undo(e.site.master(key), "del", protocol.QueueOf(parkedOf(key)))
	}
	e.healNetwork()
	err := until("the lines are formed again", func(context.Context) error {
		if back := len(e.parkedPlaces()); back < len(places) {
			return fmt.Errorf("%d of %d waiters are back", back, len(places))
		}
		return nil
	})
	e.judge("G5", "parked waiters", err == nil, "%v", err)
	e.checkPlaces(places)
	e.openGates()
}

// checkPlaces checks that the parked waiters who stood in a line before, and do so now, have the same places.
func (e *episode) checkPlaces(before map[string]float64) {
	for member, now := range e.parkedPlaces() {
		place, stood := before[member]
		e.judge("G2", "parked waiters", !stood || now == place, "%s came back to place %.0f, not %.0f", member, now, place)
	}
}

// disconnect breaks the connections of the workers whose names begin with target, and refuses new ones.
func (e *episode) disconnect(target string, hit []proxies) {
	e.count("cut off at its turn", target)
	for _, p := range hit {
		p.set(weather{refuse: true})
		p.reset()
	}
}

// awaitSilence waits until no master has a subscriber of grants.
func (e *episode) awaitSilence() {
	e.must(until("the masters hear nobody", func(ctx context.Context) error {
		for _, key := range e.site.keys() {
			admin := e.site.master(key).admin
			list := admin.PubSubChannels
			if e.fault.on == cluster {
				list = admin.PubSubShardChannels
			}
			_, grants := e.sharedNames(key)
			if channels, err := list(ctx, grants+"*").Result(); err != nil || len(channels) > 0 {
				return cmp.Or(err, fmt.Errorf("there are subscribers of %v", channels))
			}
		}
		return nil
	}))
}

// parkedPlaces returns the place of each parked waiter that stands in a line.
func (e *episode) parkedPlaces() map[string]float64 {
	places := make(map[string]float64)
	for _, key := range e.site.keys() {
		e.must(until("the line is read", func(ctx context.Context) error {
			line, err := e.site.master(key).admin.ZRangeWithScores(ctx, protocol.QueueOf(parkedOf(key)), 0, -1).Result()
			for _, member := range line {
				places[member.Member.(string)] = member.Score
			}
			return err
		}))
	}
	return places
}
