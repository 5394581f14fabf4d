package main

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"
)

// figures are what a measurement found, by name and unit: "pairs/s".
type figures map[string]float64

// A scenario is one thing to measure.
type scenario struct {
	name  string
	on    topology
	fault fault // what befalls one of several servers
	// roundTrip is by how much longer than on loopback round trips are.
	roundTrip time.Duration
	// patience is how long callers may take after all were told to stop; 0: as usual.
	patience time.Duration
	deadlock bool // callers may wait for each other for ever: then that is the result, and no failure
	last     bool // it may overwhelm the machine, and what it leaves running would disturb later ones
	use      use
	rounds   int           // at most, unless more than defaultRounds are asked for; 0: as many as asked for
	limit    time.Duration // after which it counts as hanging, over what it is meant to take
	takes    func(c contender) bool
	// measure has the peers, which are as many as use has processes, to itself.
	measure method
}

// readmeService is the scenario of the table and the plot in the project's README. It brings the hot keys close to their
// capacity, if each lock waits for a replica.
var readmeService = atRoundTrip(serviceName(lightRate), far)

// readmeRounds is how often readmeService is measured, unless fewer than defaultRounds are asked for: its 99th percentiles
// vary widely.
const readmeRounds = 9

// cited are other scenarios that the project's README or a target rests on. They get all rounds.
var cited = []string{nearService, "uncontended/1", "uncontended/4", "contended/16x1"}

// roundsOf returns how often the scenario is measured, if so many rounds are asked for.
func (s scenario) roundsOf(asked int) int {
	if s.name == readmeService && asked >= defaultRounds {
		return max(asked, readmeRounds)
	}
	if s.rounds > 0 && asked <= defaultRounds && !slices.Contains(cited, s.name) {
		return min(asked, s.rounds)
	}
	return asked
}

// admits reports whether a contender takes part.
func (s scenario) admits(c contender) bool {
	if c.advised && measuresChecklist(s.name) {
		return true
	}
	return c.on == s.on && c.replicas == 0 && s.takes(c) && (c.only == "" || c.only == kindOf(s.name))
}

type method func(ctx context.Context, b *bench, c contender, peers []peer) (figures, error)

// growth is how many processes share one key to see how the cost grows.
var growth = []int{2, 8, 32, 128}

// ttl is that of all locks where nothing else is said.
const ttl = time.Minute

func scenarios(quick bool) (all []scenario) {
	for _, rate := range serviceRates() {
		s := service(rate)
		s.rounds = 3
		all = append(all, s)
	}
	for _, n := range goroutines {
		all = append(all, uncontended(n))
	}
	for _, shape := range [][2]int{{1, 64}, {8, 8}, {16, 1}} {
		s := throughput(fmt.Sprintf("contended/%dx%d", shape[0], shape[1]), use{processes: shape[0], callers: shape[0] * shape[1], keys: 1})
		s.rounds = 3
		all = append(all, s)
	}
	keys := throughput("keys/64x4", use{processes: 4, callers: 256, keys: 64})
	keys.rounds, keys.takes = 3, plain
	all = append(all, shuffled(), keys)
	for _, n := range growth {
		s := throughput(fmt.Sprintf("processes/%d", n), use{processes: n, callers: n, keys: 1})
		s.rounds = 3
		s.takes = builds
		all = append(all, s)
	}
	all = append(all, order(), reading(), permitted(), gathering(quick))
	for _, n := range []int{1000, 10_000} {
		all = append(all, parked(n, quick))
	}
	all = append(all, parkedAtHome(10_000, quick), parkedApart(10_000, quick))
	for _, n := range []int{0, 10_000, 100_000} {
		all = append(all, takeOver(n))
	}
	all = append(all, renewal(10_000, quick))
	if !quick {
		all = append(all, renewal(100_000, quick), overload.scenario(quick))
	}
	all = append(all, overload.onSharedKeys().scenario(quick), crowd.scenario(quick))
	for _, rate := range transferRates {
		all = append(all, transfers(rate, quick))
	}
	for _, managers := range fleetsOf(single, quick) {
		all = append(all, scale(single, managers))
	}
	all = append(all, topologies(quick)...)
	for _, managers := range fleetsOf(cluster, quick) {
		all = append(all, scale(cluster, managers))
	}
	return all
}

// chosen returns the scenarios whose name matches.
func chosen(all []scenario, pattern *regexp.Regexp) (some []scenario) {
	for _, s := range all {
		if pattern.MatchString(s.name) {
			some = append(some, s)
		}
	}
	return some
}

// plain are the libraries, and the plainest floor.
func plain(c contender) bool { return queuers(c) || c.name == rawPeer.name }

// queuers are those whose waiters are of interest.
func queuers(c contender) bool { return builds(c) || c.role == rival }

// builds are those of this library.
func builds(c contender) bool { return c.role == ours || c.role == former }
