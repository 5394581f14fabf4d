package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/test/chaos/check"
	"github.com/redislock/redislock/test/chaos/history"
)

// In an episode that checks availability, workers also keep long renewed locks, wait for those of the others, and try for
// a new key all at once. check.Availability judges that. Their other callers use polling, lingering, ReleaseValue and
// TryLockAll, which the checks against the append-only file do not allow for; what they saw is checked against each other.

const (
	availablePrefix = "available-" // of the keys

	keptTTL    = 15 * time.Second
	roundEvery = 100 * time.Millisecond // of simultaneous tries
	roundHold  = 30 * time.Millisecond

	// restartPause is the pause that docs/quorum.md asks for between the restarts of two nodes.
	restartPause = 3 * time.Second
)

// availability returns the episodes that check availability on a kind of site. mixed injects the site's other faults.
func availability(kind string, mixed func(*episode)) (all []fault) {
	add := func(name string, f fault) {
		f.name, f.available = "availability, "+name, true
		all = append(all, f)
	}
	add("all faults", fault{inject: func(e *episode) { e.outage(func() { mixed(e) }) }})
	switch kind {
	case quorum:
		add("a node is down", fault{inject: minority("kill -9 of a node", func(e *episode, hit node) {
			hit.Kill()
			time.Sleep(3 * time.Second)
			e.must(hit.Run())
		})})
		add("a node hangs", fault{inject: minority("SIGSTOP of a node", func(e *episode, hit node) {
			e.must(hit.Freeze())
			time.Sleep(time.Second + e.upTo(2*time.Second))
			e.must(hit.Thaw())
		})})
		add("a node is slow", fault{inject: minority("slow node", func(e *episode, hit node) {
			e.weatherBefore(hit.Addr, weather{delay: 50*time.Millisecond + e.upTo(300*time.Millisecond)}, 3*time.Second)
		})})
		add("rolling restart", fault{second: check.SecondClass{Restart: true}, inject: rollingRestart})
	case sentinel:
		add("the master's machine hangs with its Sentinel", fault{
			replaces: true, once: true, second: check.SecondClass{Failover: true}, inject: machineHangs,
		})
	}
	return all
}

// outage records that neither a master nor a majority may be reachable while do runs.
func (e *episode) outage(do func()) {
	began := history.Now()
	do()
	e.log.Add(history.Event{Kind: history.Outage, Took: history.Now() - began})
}

// minority returns a fault that always hits the last node of a quorum. Each of the other two is nearer to some workers,
// so that simultaneous votes split them.
func minority(name string, hurt func(e *episode, hit node)) func(*episode) {
	return func(e *episode) {
		nodes := e.site.nodes()
		for slot, proxies := range e.proxies {
			proxies[nodes[slot%2].Addr].set(weather{delay: 5 * time.Millisecond})
			proxies[nodes[1-slot%2].Addr].set(weather{delay: 30 * time.Millisecond})
		}
		e.count(name, "")
		hurt(e, nodes[2])
	}
}

// rollingRestart restarts the nodes of a quorum one after another, each without its data.
func rollingRestart(e *episode) {
	for _, hit := range e.site.nodes() {
		e.count("empty restart of a node", "")
		hit.Kill()
		e.must(os.RemoveAll(appendOnly(hit.Dir)))
		time.Sleep(e.upTo(time.Second))
		e.must(hit.Run())
		time.Sleep(restartPause)
	}
}

// machineHangs freezes the master and the Sentinel that all workers use, for longer than a kept lock's TTL.
func machineHangs(e *episode) {
	s := e.site.(*sentinelSite)
	used := s.Sentinels.Sentinels[0]
	time.Sleep(time.Second) // the kept locks reach the replica
	e.count("SIGSTOP of the master and its Sentinel", "")
	began, thawed := history.Now(), int64(0)
	e.must(used.Freeze())
	e.must(s.pair.outlive(true, func(heir int) error {
		err := until("the other sentinels name the new master", func(ctx context.Context) error { return s.names(ctx, heir) })
		e.log.Add(history.Event{Kind: history.Outage, Took: history.Now() - began})
		time.Sleep(keptTTL - time.Duration(history.Now()-began))
		thawed = history.Now()
		return err
	}, func(int) error { return used.Thaw() }))
	e.log.Add(history.Event{Kind: history.Outage, Took: history.Now() - max(began, thawed)}) // there were two masters
}

// names returns an error unless all sentinels but the first name the server as the master.
func (s *sentinelSite) names(ctx context.Context, server int) error {
	for _, sentinel := range s.Sentinels.Sentinels[1:] {
		client := newClient(sentinel.Addr, "", "")
		addr, err := client.Do(ctx, "sentinel", "get-master-addr-by-name", s.Name).StringSlice()
		client.Close()
		if named := strings.Join(addr, ":"); err != nil || named != s.servers[server].Addr {
			return fmt.Errorf("%s names %q: %v", sentinel.Addr, named, err)
		}
	}
	return nil
}

// keep holds a renewed lock, or waits for it, until no more calls are wanted.
func (c *caller) keep() {
	for n := 0; c.worker.calling.Err() == nil; n++ {
		a := &acquisition{caller: c, op: fmt.Sprintf("%s/%d", c.name, n), key: fmt.Sprint(availablePrefix, "kept-", c.at)}
		a.add(history.Event{Kind: history.Call, Method: "lock", Manager: c.at, TTL: int64(keptTTL), Renew: true})
		lock, err := c.manager.Acquire(ownvalue.With(c.worker.calling, a.op), a.key, keptTTL, redislock.WithAutoRenew(redislock.UntilUnlock))
		if err != nil {
			a.countFailed(err)
			time.Sleep(roundEvery)
			continue
		}
		a.add(history.Event{Kind: history.Granted, Token: lock.Token()})
		select {
		case <-lock.Done():
			a.add(history.Event{Kind: history.Done, Err: message(lock.Err()), Is: history.Sentinels(lock.Err())})
		case <-c.worker.calling.Done():
		}
		a.unlock(lock)
	}
}

// tryInRounds tries for a new key at the same moments as all other managers, until no more calls are wanted.
func (c *caller) tryInRounds() {
	var rounds sync.WaitGroup
	defer rounds.Wait()
	for c.worker.calling.Err() == nil {
		round := history.Now()/int64(roundEvery) + 1
		time.Sleep(time.Duration(round*int64(roundEvery) - history.Now()))
		a := &acquisition{caller: c, op: fmt.Sprintf("%s/%d", c.name, round), key: fmt.Sprint(availablePrefix, round), ttl: keptTTL}
		all := c.chance(20)
		rounds.Go(func() {
			a.add(history.Event{Kind: history.Call, Method: "try", Manager: c.at, TTL: int64(a.ttl)})
			lock, err := a.try(ownvalue.With(context.Background(), a.op), all)
			if err != nil {
				a.countFailed(err)
				return
			}
			a.add(history.Event{Kind: history.Granted, Token: lock.Tokens()[a.key]})
			time.Sleep(roundHold)
			a.unlock(lock)
		})
	}
}

// try calls TryLock, or TryLockAll with a second key that nobody else wants.
func (a *acquisition) try(ctx context.Context, all bool, options ...redislock.LockOption) (*redislock.Lock, error) {
	if all {
		return a.manager.TryLockAll(ctx, []string{a.key, "chaos-own-" + a.op}, a.ttl, options...)
	}
	return a.manager.TryLock(ctx, a.key, a.ttl, options...)
}

// releaseValue ends a lock by its owner value.
func (a *acquisition) releaseValue(lock *redislock.Lock) {
	a.add(history.Event{Kind: history.Unlock})
	ctx, cancel := context.WithTimeout(context.Background(), a.ttl)
	defer cancel()
	_ = a.manager.ReleaseValue(ctx, a.key, lock.Value()) // the lease may be over, or Redis away
	_ = lock.Unlock()
}
