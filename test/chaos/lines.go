package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

// This file has the steps of the faults at the turns: they read and change the lines of the parked waiters, and prompt
// their managers.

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

// tellToLook has the managers of these waiters probe, and look at all their lines.
func (e *episode) tellToLook(places map[string]float64) {
	for _, key := range e.site.keys() {
		e.passOver(places, parkedOf(key), key)
	}
}

// tellToProbe has them only probe.
func (e *episode) tellToProbe(places map[string]float64) {
	e.passOver(places, "another key", e.site.keys()[0])
}

// passOver sends the manager of each of these waiters the message that a release of a key has passed it over. It uses
// the server and the channels of the key beside.
func (e *episode) passOver(places map[string]float64, key, beside string) {
	publish := "publish"
	if e.fault.on == cluster {
		publish = "spublish"
	}
	managers := make(map[string]bool)
	for member := range places {
		waiter, _ := protocol.ParseMember(member)
		managers[waiter.Manager] = true
	}
	_, grants := e.sharedNames(beside)
	for manager := range managers {
		e.undo(e.site.master(beside), publish, grants+manager, "look "+key)
	}
}

// awaitProbes does something, and waits until the masters have then run so many probes for each manager.
func (e *episode) awaitProbes(each int, do func()) {
	e.awaitCalls("pubsub|numsub", each*slots*managers, do)
}

// awaitCalls does something, and waits until the masters have then run a command n times.
func (e *episode) awaitCalls(command string, n int, do func()) {
	before, err := e.callsOf(context.Background(), command)
	e.must(err)
	do()
	e.must(until("the masters run "+command, func(ctx context.Context) error {
		if now, err := e.callsOf(ctx, command); err != nil || now-before < n {
			return cmp.Or(err, fmt.Errorf("%d of %d times", now-before, n))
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

// awaitBack waits until waiters that were taken out of lines that stand still are back (G5), and reports whether they are.
func (e *episode) awaitBack(before map[string]float64) bool {
	err := until("the lines are formed again", func(context.Context) error {
		now := e.parkedPlaces()
		for _, w := range e.current() {
			if back, stood := len(only(w.name, now)), len(only(w.name, before)); back < stood {
				return fmt.Errorf("%d of %d waiters of %s are back", back, stood, w.name)
			}
		}
		return nil
	})
	e.judge("G5", "parked waiters", err == nil, "%v", err)
	return err == nil
}

// checkBack also waits until each is in its old place (G2), as a late copy of a request may put one last for a moment.
func (e *episode) checkBack(before map[string]float64) bool {
	if !e.awaitBack(before) {
		return false
	}
	err := until("the waiters have their places again", func(context.Context) error {
		for member, now := range e.parkedPlaces() {
			if place, stood := before[member]; stood && now != place {
				return fmt.Errorf("%s came back to place %.0f, not %.0f", member, now, place)
			}
		}
		return nil
	})
	e.judge("G2", "parked waiters", err == nil, "%v", err)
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
