package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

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
	e.loseLines(e.site.keys()...)
	e.healNetwork()
	e.checkBack(places)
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
	workers, before := e.current(), len(e.parkedPlaces())
	e.count("black hole", "w0.")
	e.proxies[0].set(weather{dropReplies: true, refuse: true})
	tell(workers[:1], "park")
	for began := time.Now(); len(e.parkedPlaces()) == before && time.Since(began) < time.Second; {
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

// parkMore has each manager of these workers park one more waiter for each key, and returns when they stand in line.
func (e *episode) parkMore(workers []*process) {
	tell(workers, "park")
	e.must(until("more waiters are parked", func(context.Context) error {
		places := e.parkedPlaces()
		for _, w := range workers {
			if have, want := len(only(w.name, places)), (parkedPerWorker+managers)*len(e.site.keys()); have < want {
				return fmt.Errorf("%d of %d of %s", have, want, w.name)
			}
		}
		return nil
	}))
}

// tellToLook sends the manager of each of these waiters the message that a release sends to one that it has passed over.
// The manager then probes, and looks at the line if it has one. The message is about each key of the parked waiters,
// unless another is named.
func (e *episode) tellToLook(places map[string]float64, another ...string) {
	publish := "publish"
	if e.fault.on == cluster {
		publish = "spublish"
	}
	managers := make(map[string]bool)
	for member := range places {
		waiter, _ := protocol.ParseMember(member)
		managers[waiter.Manager] = true
	}
	for _, key := range e.site.keys() {
		_, grants := e.sharedNames(key)
		for manager := range managers {
			e.undo(e.site.master(key), publish, grants+manager, "look "+append(another, parkedOf(key))[0])
		}
		if another != nil {
			return
		}
	}
}

// awaitProbes does something, and waits until the masters have then run so many probes for each manager.
func (e *episode) awaitProbes(each int, do func()) {
	const probe = "pubsub|numsub"
	before, err := e.callsOf(context.Background(), probe)
	e.must(err)
	do()
	e.must(until("the managers probe", func(ctx context.Context) error {
		if now, err := e.callsOf(ctx, probe); err != nil || now-before < each*slots*managers {
			return cmp.Or(err, fmt.Errorf("%d probes", now-before))
		}
		return nil
	}))
}

// loseLines deletes the lines of the parked waiters for these keys.
func (e *episode) loseLines(keys ...string) {
	for _, key := range keys {
		e.undo(e.site.master(key), "del", protocol.QueueOf(parkedOf(key)))
	}
}

// loseRelease grants a key to its first parked waiter and takes it back, all at once. The gate has no TTL afterwards.
func (e *episode) loseRelease(key string) {
	ctx := context.Background()
	e.count("lost release", "")
	_, err := e.site.master(key).admin.TxPipelined(ctx, func(both redis.Pipeliner) error {
		both.Do(ctx, e.releaseOfGate(key)...)
		both.Set(ctx, parkedOf(key), gate, 0)
		return nil
	})
	e.must(err)
}

// promoteLast moves the last parked waiter of a key to the front of the line.
func (e *episode) promoteLast(key string) {
	ctx, admin, queue := context.Background(), e.site.master(key).admin, protocol.QueueOf(parkedOf(key))
	last, err := admin.ZRange(ctx, queue, -1, -1).Result()
	e.must(err)
	for _, member := range last {
		e.must(admin.ZAddXX(ctx, queue, redis.Z{Score: 1, Member: member}).Err())
	}
}

// only returns the places of the workers whose names begin with prefix.
func only(prefix string, places map[string]float64) map[string]float64 {
	places = maps.Clone(places)
	maps.DeleteFunc(places, func(member string, _ float64) bool {
		waiter, _ := protocol.ParseMember(member)
		return !strings.HasPrefix(waiter.Value, prefix)
	})
	return places
}

// checkBack waits until waiters that were taken out of lines that stand still are back (G5), each in its old place (G2).
// A late copy of a request may put one last for a moment. It reports whether they are.
func (e *episode) checkBack(before map[string]float64) bool {
	guarantee := "G5"
	err := until("the lines are formed again", func(context.Context) error {
		now := e.parkedPlaces()
		for _, w := range e.current() {
			if back, stood := len(only(w.name, now)), len(only(w.name, before)); back < stood {
				return fmt.Errorf("%d of %d waiters of %s are back", back, stood, w.name)
			}
		}
		guarantee = "G2"
		for member, place := range before {
			if at, stands := now[member]; stands && at != place {
				return fmt.Errorf("%s came back to place %.0f, not %.0f", member, at, place)
			}
		}
		return nil
	})
	e.judge(guarantee, "parked waiters", err == nil, "%v", err)
	return err == nil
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
func (e *episode) awaitSilence() error {
	return until("the masters hear nobody", func(ctx context.Context) error {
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
	})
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
