package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
)

// This file measures what the checklist for production advises.

var guardPeer = contender{
	name: "redislock, WithRestartGuard", role: variant, ownKeys: 64, advised: true,
	open:    openGuarded(),
	best:    always(settings{}),
	why:     whyVariant,
	inRedis: same,
}

var replicasPeer = contender{
	name: "redislock, guard and WithReplicas", role: variant, advised: true, replicas: 2,
	open:    openGuarded(redislock.WithReplicas(1, replicaTimeout)),
	best:    always(settings{}),
	why:     "It waits for one of two real replicas, which are as far from the master as the client is. They run only for those who wait for them.",
	inRedis: same,
}

// waitPeer is the simplest lock that a replica confirms.
var waitPeer = contender{
	name: "SET NX and WAIT", role: floor, polling: true, advised: true, replicas: replicasPeer.replicas,
	open: openRaw,
	best: always(settings{pool: 64, poll: 2 * time.Millisecond, wait: true}),
	why: "Both go in one pipeline, with the same replicas as for `WithReplicas`. Waiters poll every 2 ms, and a release waits for no replica. " +
		"It has no token and no restart guard.",
	inRedis: same,
}

// replicaTimeout is how long an acquisition waits for a replica.
const replicaTimeout = 500 * time.Millisecond

// openGuarded opens peers with a restart guard whose pause is over.
func openGuarded(options ...redislock.Option) opener {
	return func(addrs []string, ttl time.Duration, s settings) (peer, error) {
		const ageMarker = `return redis.call('SET', KEYS[1], string.match(redis.call('INFO', 'replication'), 'master_replid:(%x+)') .. ' 0')`
		client := redis.NewClient(&redis.Options{Addr: addrs[0]})
		defer client.Close()
		if err := client.Eval(context.Background(), ageMarker, []string{"redislock:history"}).Err(); err != nil {
			return nil, err
		}
		return openRedislock(append(slices.Clip(options), redislock.WithRestartGuard(ttl))...)(addrs, ttl, s)
	}
}

// addReplicas gives the first server n replicas, which reach it as the clients do.
func (s *site) addReplicas(n int) error {
	ctx, master := context.Background(), s.servers[0].admin
	if err := master.ConfigSet(ctx, "repl-diskless-sync-delay", "0").Err(); err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(s.addrs()[0])
	for range n {
		dir, err := os.MkdirTemp(s.dir, "replica-")
		if err != nil {
			return err
		}
		replica, err := redisserver.Start(redisserver.Options{Dir: dir, Args: []string{"--replicaof", host, port}})
		if err != nil {
			return err
		}
		s.replicas = append(s.replicas, replica)
	}
	// The first WAIT ends when the replicas are online, and the second when they confirm new writes.
	for range 2 {
		batch := master.Pipeline()
		batch.Set(ctx, "replicated", "", time.Millisecond)
		wait := batch.Do(ctx, "WAIT", n, 30_000)
		if _, err := batch.Exec(ctx); err != nil {
			return err
		}
		if wait.Val() != int64(n) {
			return fmt.Errorf("%v of %d replicas confirm a write", wait.Val(), n)
		}
	}
	return nil
}

// removeReplicas ends the replicas, if any. It restarts their master, whose backlog would make the next contender pay for
// replication.
func (s *site) removeReplicas() error {
	if s.replicas == nil {
		return nil
	}
	for _, replica := range s.replicas {
		replica.Kill()
	}
	s.replicas = nil
	s.servers[0].Kill()
	return s.servers[0].Run()
}

// checklistFigures are the rows of the table. The advised contenders take part in their scenarios.
var checklistFigures = []headlineFigure{
	{oneKeyOfSixteen, "pairs/s", "+ 1 ms, one key, 16 managers: locks per second", 1},
	{"contended/1x64@1ms", "pairs/s", "one key, 64 callers of one manager: locks per second", 1},
	{readmeService, waitFigure("hot", 99), describeService(readmeService) + ": hot key, 99th percentile, ms", 1000},
	{readmeService, waitFigure("hot", 50), "hot key, median, ms", 1000},
	{readmeService, waitFigure("free", 50), "free key, median, ms", 1000},
	{readmeService, "server-us/pair", "master's CPU per lock, µs", 1},
	{"contended/16x1@2.3ms", "pairs/s", "+ 2.3 ms, one key, 16 managers: locks per second", 1},
	{"contended/16x1@2.3ms", "acquire-p99-us", "their wait, 99th percentile, ms", 1000},
	{"uncontended/16@2.3ms", "pairs/s", "16 goroutines, a key each: locks per second", 1},
	{"uncontended/64@2.3ms", "pairs/s", "64 goroutines", 1},
}

// nearService is in no table, but the guard has a target there.
var nearService = atRoundTrip(serviceName(lightRate), near)

const oneKeyOfSixteen = "contended/16x1@1ms"

func measuresChecklist(scenario string) bool {
	return scenario == nearService ||
		slices.ContainsFunc(checklistFigures, func(f headlineFigure) bool { return f.scenario == scenario })
}

// inChecklist are the libraries of a service, with the guard beside the defaults, and then the two that wait for a replica.
var inChecklist = slices.Concat(inService[:1], []string{guardPeer.name}, inService[1:], []string{replicasPeer.name, waitPeer.name})

// checklist returns the table that docs/performance.md shows. The summary on that page names the run.
func (r *results) checklist() string {
	d := r.document()
	d.table(append([]string{""}, inChecklist...), d.figureRows(inChecklist, checklistFigures))
	return d.String()
}

func (s samples) targetsOfTheGuard() []verdict {
	best := s.bestPeer(oneKeyOfSixteen)
	rate := s.compare(oneKeyOfSixteen, guardPeer.name, best)
	rate.target, rate.reached = "WithRestartGuard, + 1 ms, one key, 16x1: 1.1 times "+best, rate.times >= 1.1
	wait := s.compareBy(nearService, guardPeer.name, redislockPeer.name, waitFigure("hot", 99), " µs")
	wait.target = "WithRestartGuard, + 1 ms, hot key, 99th percentile: at most 1.2 of that without"
	wait.reached = wait.measured && wait.times <= 1.2
	return []verdict{rate, wait}
}
