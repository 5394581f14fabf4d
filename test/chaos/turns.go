package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redislock/redislock/test/chaos/history"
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
	e.must(e.awaitSilence())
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
	e.awaitCalls(readsFlags, 1, func() { e.proxies[0].set(weather{delay: oneWay}) })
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
	e.loseLines(e.site.keys()...)
	e.healNetwork()
	e.awaitBack(places)
	e.checkPlaces(places)
	e.openGates()
}

// releaseLostAtTurns has the servers lose a release and the lines, while no connection breaks, as behind a proxy that
// hides a failover. The waiters find that out by looking, and form the lines again. Only then does the grant of that
// release arrive, and it must not be believed (G1).
func releaseLostAtTurns(e *episode) {
	// With two waiters of each manager, the return of the second proves that the manager has had the answer to its look.
	e.parkMore(e.current())
	places := e.parkedPlaces()
	for _, key := range e.site.keys() { // Waiters look every second at a key that has no TTL.
		e.undo(e.site.master(key), "persist", parkedOf(key))
	}
	e.loseLines(e.site.keys()...)
	defer e.openGates()
	e.tellToLook(places)
	if !e.checkBack(places) {
		return
	}
	e.setWeather(weather{dropMessages: true})
	for _, key := range e.site.keys() {
		e.loseRelease(key)
	}
	e.loseLines(e.site.keys()...)
	e.checkBack(places)
	e.healNetwork()
	time.Sleep(heldAtTurns)
}

// unansweredAtTurns has waiters of one worker join without ever getting the answer, and then has them skipped. They
// have to come back to their places, although they were never told which those are (G2).
func unansweredAtTurns(e *episode) {
	workers, all := e.current(), len(e.parkedPlaces())+managers*len(e.site.keys())
	e.count("black hole", "w0.")
	e.proxies[0].set(weather{dropReplies: true, refuse: true})
	tell(workers[:1], "park")
	// A join that came after those of the other workers would have no live waiter behind it, and rightly stay (G4).
	for began := time.Now(); len(e.parkedPlaces()) < all && time.Since(began) < time.Second; {
		time.Sleep(time.Millisecond) // No join arrives if the managers have no connection left from before.
	}
	e.parkMore(workers[1:])
	e.disconnect("w0.", e.proxies[:1])
	places := only("w0.", e.parkedPlaces())
	e.openGates()
	e.must(until("the waiters are skipped", func(context.Context) error {
		if left := len(only("w0.", e.parkedPlaces())); left > 0 {
			return fmt.Errorf("%d stand in line", left)
		}
		return nil
	}))
	e.closeGates()
	e.healNetwork()
	e.checkBack(places)
	e.openGates()
}

// outOfOrderAtTurns grants each key to a waiter that is not the first of its manager, as after a late request has put
// the first one at the end, and loses the message. The look of the first waiter has to find that grant (G5).
func outOfOrderAtTurns(e *episode) {
	e.parkMore(e.current())
	e.count("grants lost", "")
	e.setWeather(weather{dropMessages: true})
	for _, key := range e.site.keys() {
		e.promoteLast(key)
	}
	e.openGates()
	e.killConnections("pubsub", e.site.masters())
	e.healNetwork()
}

// shortLeaseAtTurns puts a waiter with a short TTL, which will never unlock, ahead of others. Then the keys are released
// while nobody is heard, and its manager is the last to come back. Those behind it still have to know of its TTL (G5).
func shortLeaseAtTurns(e *episode) {
	workers, before := e.current(), len(e.parkedPlaces())
	tell(workers[:1], "forget")
	e.must(until("the waiters with a short TTL stand in line", func(context.Context) error {
		if more := len(e.parkedPlaces()) - before; more < len(e.site.keys()) {
			return fmt.Errorf("%d do", more)
		}
		return nil
	}))
	e.parkMore(workers[1:])
	e.disconnect("", e.proxies[:])
	e.must(e.awaitSilence())
	e.openGates()
	for _, p := range e.proxies[1:] {
		p.heal()
	}
	time.Sleep(3 * heldAtTurns)
	e.healNetwork()
}

// deafAtTurns lets the parked waiters have their turns, and then has more come that can never subscribe. They cannot
// stand in line, and have to get the keys all the same (G5).
func deafAtTurns(e *episode) {
	e.openGates()
	for _, key := range e.site.keys() {
		err := until("the line is served", func(ctx context.Context) error {
			if !e.site.master(key).admin.SetNX(ctx, parkedOf(key), gate, maxTTL).Val() {
				return errors.New("the key is taken")
			}
			return nil
		})
		e.judge("G5", "parked waiters", err == nil, "%v", err)
	}
	e.count("subscriptions refused", "")
	e.setWeather(weather{loseWord: "subscribe"})
	e.killConnections("pubsub", e.site.masters())
	time.Sleep(heldAtTurns)
	tell(e.current()[:1], "park")
}

// channelsLeftAtTurns only watches: once all waiters of a cluster are served, their channels have to be left (G9).
func channelsLeftAtTurns(e *episode) {
	e.openGates()
	err := e.awaitSilence()
	e.judge("G9", "channels left", err == nil, "%v", err)
}
