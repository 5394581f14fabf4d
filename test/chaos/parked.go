package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/chaos/check"
	"github.com/redislock/redislock/test/chaos/history"
)

// The callers' short leases hide a whole kind of bug: a waiter that misses its grant, or whose subscription is dead, is
// saved by the end of the lease. So some waiters are parked throughout an episode, behind a lease that outlasts it. When
// the other callers have finished, the masters have to hear these waiters (G4) and fall quiet (G11). Then the controller
// releases the keys, and each parked waiter has to get its turn (G5), and none before (G1). Some waiters are parked only
// when the faults are over, and show whether their managers can still subscribe.
const (
	parkedTTL = 24 * time.Hour

	// parkedPerWorker wait for each key: one of the first manager, and two of the second. These differ in their TTL, so
	// that one passes the lock to the other by the reply to its release, and not in memory.
	parkedPerWorker = 3

	// parkedPatience is how long the turns may take. A subscription at a demoted server is found by a probe, in 10 s.
	parkedPatience = 20 * time.Second

	// announcedPatience is how long a subscription may take to follow if it need not wait for that probe.
	announcedPatience = 4 * time.Second

	// Servers are quiet if they run no more than quietScripts in quietFor. Each subscription costs one in 10 s.
	quietFor     = 500 * time.Millisecond
	quietScripts = 2

	// gate is the owner value with which the controller holds the keys.
	gate = "foreign:gate.1.0000000000000000"
)

// parkedOf returns the key for parked waiters that is in the same slot as a key of the callers.
func parkedOf(key string) string { return "{" + key + "}-parked" }

// parks reports whether the episode has parked waiters. If Redis forgets their line without a sign, they may rightly
// wait until the lease ends.
func (f fault) parks() bool {
	return !f.available && !f.ofLosses() && (f.second == check.SecondClass{} || f.second.Failover || f.rests)
}

// park waits for one turn, as the nth waiter of its manager, and asks again whenever a fault makes it fail.
func (w *worker) park(ctx context.Context, manager *redislock.LockManager, at int, key string, nth int) {
	ttl := w.ParkedTTL + time.Duration(nth)*time.Second
	for n := 0; ; n++ {
		value := fmt.Sprintf("%s/%d/%s/%v/%d", w.Name, at, key, ttl, n)
		lock, err := manager.Acquire(ownvalue.With(ctx, value), parkedOf(key), ttl)
		if err == nil || ctx.Err() != nil {
			w.log.Add(history.Event{
				Kind: history.Woken, Key: key, Manager: at, Value: value, ValidUntil: history.Monotonic(lock.ValidUntil()), Err: message(err),
			})
			time.Sleep(w.ParkedHold)
			_ = lock.Unlock() // if the key stays, the next waiter reports that
			return
		}
		time.Sleep(minTTL)
	}
}

// quit joins the parked waiters for moments, again and again. What a late request of it leaves in the line is granted
// the key in the end, and blocks the line for a day unless the manager gives that grant back.
func (w *worker) quit(manager *redislock.LockManager, at int, key string) {
	const moment = 50 * time.Millisecond
	for n := 0; w.calling.Err() == nil; n++ {
		ctx, cancel := context.WithTimeout(w.calling, moment)
		lock, err := manager.Acquire(ownvalue.With(ctx, fmt.Sprintf("quitter/%s/%d/%s/%d", w.Name, at, key, n)), parkedOf(key), parkedTTL)
		cancel()
		if err == nil {
			w.log.Add(history.Event{Kind: history.Woken, Key: key, Manager: at})
			_ = lock.Unlock()
		}
		time.Sleep(moment)
	}
}

// mastersOf returns the servers on which a key is locked.
func (e *episode) mastersOf(key string) []node {
	if e.fault.on == quorum {
		return e.site.masters()
	}
	return []node{e.site.master(key)}
}

// closeGates takes the keys of the parked waiters.
func (e *episode) closeGates() {
	for _, key := range e.site.keys() {
		for _, master := range e.mastersOf(key) {
			e.must(until("the gate is closed", func(ctx context.Context) error {
				return master.admin.Set(ctx, parkedOf(key), gate, parkedTTL).Err()
			}))
		}
	}
}

// openGates releases them, as a manager would.
func (e *episode) openGates() {
	e.openedAt = cmp.Or(e.openedAt, history.Now())
	for _, key := range e.site.keys() {
		for _, master := range e.mastersOf(key) {
			e.must(until("the gate is opened", func(context.Context) error { return master.tell(e.releaseOfGate(key)...) }))
		}
	}
}

// awaitTurns gives the lines time to empty while all workers are still there. A worker that had had its own turns would
// close its managers, perhaps just as a grant comes for what a late request of it has left in the line. Nobody gives
// that grant back (G9). If a line stands still, checkParked reports that.
func (e *episode) awaitTurns() {
	if e.fault.on == quorum {
		return // it has no line
	}
	giveUp := time.Now().Add(parkedPatience / 4)
	for _, key := range e.site.keys() {
		e.must(until("the line is empty", func(ctx context.Context) error {
			if n, err := e.site.master(key).admin.Exists(ctx, parkedOf(key)).Result(); (err != nil || n > 0) && time.Now().Before(giveUp) {
				return errors.New("the key is still taken")
			}
			return nil
		}))
	}
}

// releaseOfGate returns the command that does that for one key.
func (e *episode) releaseOfGate(key string) []any { return e.releaseOf(parkedOf(key), gate, key) }

// releaseOf returns the command that releases a key for the owner of a value. The key is in the slot of the key beside.
func (e *episode) releaseOf(name, value, beside string) []any {
	fence, grants := e.sharedNames(beside)
	release := protocol.Release{Keys: protocol.NewKeyArgs(name, name, fence, nil).All(), Value: value, Manager: "gate", Grants: grants, Member: ""}
	return release.Append(nil, new(protocol.Loaded))
}

// sharedNames returns the fence of a key, and the prefix of its grant channels.
func (e *episode) sharedNames(key string) (fence, grants string) {
	tag := ""
	if e.fault.on == cluster {
		tag = protocol.SlotTag(protocol.SlotOf(key))
	}
	fence, grants, _ = protocol.SharedNames(tag)
	return fence, grants
}

// checkHeard waits until each live parked waiter stands in its line, and the master counts a subscriber for it. A
// release would skip any other.
func (e *episode) checkHeard() {
	if e.fault.announced {
		e.checkHeardWithin(announcedPatience)
	} else {
		e.checkHeardWithin(2 * patience)
	}
}

func (e *episode) checkHeardWithin(limit time.Duration) {
	began := time.Now()
	err := until("the masters hear all waiters", func(ctx context.Context) (err error) {
		for _, key := range e.site.keys() {
			err = cmp.Or(err, e.allAreHeard(ctx, key))
		}
		return err
	})
	if took := time.Since(began); err == nil && took > limit {
		err = fmt.Errorf("only after %v, although they had a reason to ask", took)
	}
	e.judge("G4", "waiters are heard", err == nil, "%v", err)
}

func (e *episode) allAreHeard(ctx context.Context, key string) error {
	admin := e.site.master(key).admin
	count := admin.PubSubNumSub
	if e.fault.on == cluster {
		count = admin.PubSubShardNumSub
	}
	_, grants := e.sharedNames(key)
	members, err := admin.ZRange(ctx, protocol.QueueOf(parkedOf(key)), 0, -1).Result()
	if err != nil {
		return err
	}
	standing := make(map[*process]int)
	for _, member := range members {
		waiter, _ := protocol.ParseMember(member)
		channel, p := grants+waiter.Manager, e.owner(waiter.Value)
		if p != nil && p.lives() && count(ctx, channel).Val()[channel] == 0 {
			return fmt.Errorf("%s is not subscribed there", waiter.Value)
		}
		standing[p]++
	}
	for _, p := range e.current() {
		if p.lives() && standing[p] < parkedPerWorker {
			return fmt.Errorf("%d of the %d waiters of %s stand in the line of %s", standing[p], parkedPerWorker, p.name, parkedOf(key))
		}
	}
	return nil
}

// checkQuiet waits until the masters' own statistics show that nobody polls, apart from the one check a second that a
// manager without keyspace events makes for each key (G11).
func (e *episode) checkQuiet() {
	allowed := quietScripts
	for _, p := range e.current() {
		allowed += p.withoutEvents * len(e.site.keys())
	}
	err := until("the servers fall quiet", func(ctx context.Context) error {
		before, err := e.callsOf(ctx, "eval", "evalsha")
		if err != nil {
			return err
		}
		time.Sleep(quietFor)
		after, err := e.callsOf(ctx, "eval", "evalsha")
		if err == nil && after-before > allowed {
			err = fmt.Errorf("%d scripts in %v", after-before, quietFor)
		}
		return err
	})
	e.judge("G11", "quiet", err == nil, "%v", err)
}

// callsOf returns how often the masters have run these commands.
func (e *episode) callsOf(ctx context.Context, commands ...string) (all int, err error) {
	for _, master := range e.site.masters() {
		info, err := master.admin.InfoMap(ctx, "commandstats").Result()
		if err != nil {
			return 0, err
		}
		for _, name := range commands {
			calls := 0
			_, _ = fmt.Sscanf(info["Commandstats"]["cmdstat_"+name], "calls=%d", &calls) // a command that never ran is not listed
			all += calls
		}
	}
	return all, nil
}

// checkParked judges how the waits of the parked waiters have ended.
func (e *episode) checkParked(events []history.Event) {
	for _, woken := range events {
		if woken.Kind != history.Woken {
			continue
		}
		who := fmt.Sprintf("manager %d of %s", woken.Manager, woken.Process)
		took := time.Duration(woken.At - e.openedAt)
		inTime := e.fault.atTurns != nil || took < parkedPatience // the workers begin to count only after awaitTurns
		e.judge("G5", "parked waiters", woken.Err == "" && inTime, "%s had no turn within %v of the release: %s", who, parkedPatience, woken.Err)
		e.judge("G1", "parked waiters", woken.At > e.openedAt, "%s got %s before its release", who, parkedOf(woken.Key))
		if e.fault.announced {
			e.judge("G3", "parked waiters", took < announcedPatience+slots*parkedPerWorker*heldAtTurns,
				"%s had its turn %v after the release, although the servers told it what had happened", who, took)
		}
	}
}
