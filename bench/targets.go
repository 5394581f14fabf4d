package main

import (
	"fmt"
	"slices"
)

// A verdict is what became of a target.
type verdict struct {
	target, ours, against, ratio string
	times                        float64 // the ratio
	measured, reached            bool
	remark                       bool // no target, but it belongs beside them
}

// targets tells for each target whether it was reached. Ratios are medians of the
// rounds' ratios. The rounds of run-offs count where the target is to keep up with the earlier build.
func (s samples) targets(runOffs samples) []verdict {
	return slices.Concat(s.targetsUncontended(runOffs), s.targetsOfOneKey(), s.targetsOfCloseRaces(), s.targetsOverANetwork(), s.targetsOfCost())
}

func (s samples) targetsUncontended(runOffs samples) []verdict {
	const one, some, many = "uncontended/1", "uncontended/16", "uncontended/256"
	all := slices.Concat(s, runOffs)
	linger := s.compare(one, lingerPeer.name, rawPeer.name)
	linger.target, linger.reached = "1 goroutine, WithLinger: 20 times "+rawPeer.name, linger.times >= 20
	cpu, least := s.clientCPU(one, redislockPeer.name), s.clientCPU(one, promptPeer.name)
	cpu.target, cpu.reached = "client CPU, 1 goroutine: at most 1.2 times "+rawPeer.name, cpu.measured && cpu.times <= 1.2
	least.target, least.remark = "– what "+promptPeer.name+" takes", true
	return []verdict{
		s.faster("uncontended, 1 goroutine", one, 0.95, rawPeer.name),
		s.limit(one, tokenPeer.name, rawPeer.name),
		s.limit(one, promptPeer.name, rawPeer.name),
		s.limit(one, commandsPeer.name, rawPeer.name),
		all.faster("uncontended, 1 goroutine", one, 1, earlierName),
		cpu, least, linger,
		s.faster("uncontended, 16 goroutines", some, 1.2, s.bestPeer(some)),
		s.beside(some, s.bestVariant(some), "which is experimental"),
		all.faster("uncontended, 16 goroutines", some, 1, earlierName),
		s.faster("uncontended, 256 goroutines", many, 1.7, rueidislockPeer.name),
		s.beside(many, s.bestVariant(many), "which is experimental"),
		s.faster("uncontended, 256 goroutines", many, 0.8, onAutoPipeline(rawPeer, floor).name),
		all.faster("uncontended, 256 goroutines", many, 1, earlierName),
	}
}

func (s samples) targetsOfOneKey() []verdict {
	const local, shuffled = "contended/1x64", "contended/8x8-shuffled"
	all := []verdict{
		s.faster("one key, 1x64", local, 4, s.bestPeer(local)),
		s.faster("one key, 1x64", local, 4, earlierName),
		s.atMost("one key, 1x64: most served less least served", local, "spread", 2, "", "at most 2"),
	}
	for _, shape := range []string{"8x8", "16x1"} {
		name, scenario := "one key, "+shape, "contended/"+shape
		all = append(all,
			s.faster(name, scenario, 1.3, earlierName),
			s.limit(scenario, scriptsPeer.name, earlierName),
			s.limit(scenario, callsPeer.name, earlierName),
			s.limit(scenario, linePeer.name, earlierName),
			s.faster(name, scenario, 0.65, ringPeer.name),
			s.limit(scenario, scriptsPeer.name, ringPeer.name),
			s.limit(scenario, callsPeer.name, ringPeer.name),
			s.limit(scenario, linePeer.name, ringPeer.name),
			s.beside(scenario, s.bestPeer(scenario), "which has no line"),
		)
	}
	all = append(all, s.inRandomOrder("one key", shuffled)...)
	return append(all, s.limit(shuffled, callsPeer.name, earlierName))
}

// inRandomOrder tells what is left of the gain at 8x8 when the callers of a process do not stand together.
func (s samples) inRandomOrder(name, scenario string) (all []verdict) {
	for _, other := range []string{s.bestPeer(scenario), earlierName} {
		v := s.compare(scenario, redislockPeer.name, other)
		v.target, v.remark = name+", 8x8, shuffled, which has no target: beside "+other, true
		all = append(all, v)
	}
	return all
}

func (s samples) targetsOfCloseRaces() (all []verdict) {
	for _, race := range closeRaces {
		name := nameOfWay(race) + ", 16 goroutines"
		all = append(all,
			s.faster(name, race, 1, s.bestPeer(race)),
			s.limit(race, promptPeer.name, s.bestPeer(race)),
			s.limit(race, commandsPeer.name, s.bestPeer(race)),
			s.inRoundTrips(name+": lock and unlock, median", race, "pair-p50-us", 2.2),
			s.floorInRoundTrips(race, commandsPeer.name, "pair-p50-us"),
			s.inRoundTrips(name+": lock and unlock, 99th percentile", race, "pair-p99-us", 2.5),
			s.floorInRoundTrips(race, rawPeer.name, "pair-p99-us"),
			s.floorInRoundTrips(race, commandsPeer.name, "pair-p99-us"),
		)
	}
	return all
}

func (s samples) targetsOverANetwork() []verdict {
	const (
		many                 = "uncontended/256@1ms"
		local, mixed, spread = "contended/1x64@1ms", "contended/8x8@1ms", "contended/16x1@1ms"
		shuffled             = "contended/8x8-shuffled@1ms"
	)
	all := []verdict{
		s.faster("+ 1 ms, 256 goroutines", many, 1.2, s.bestPeer(many)),
		s.faster("+ 1 ms, one key, 1x64", local, 15, s.bestPeer(local)),
		s.faster("+ 1 ms, one key, 1x64", local, 10, earlierName),
		s.faster("+ 1 ms, one key, 8x8", mixed, 3, s.bestPeer(mixed)),
		s.faster("+ 1 ms, one key, 8x8", mixed, 2, earlierName),
		s.crossings(mixed),
		s.faster("+ 1 ms, one key, 16x1", spread, 1.2, s.bestPeer(spread)),
		s.inRoundTrips("+ 1 ms, one key, 16x1: a handover, median", spread, "handoff-p50-us", 1.25),
	}
	all = append(all, s.inRandomOrder("+ 1 ms, one key", shuffled)...)
	return append(all, s.crossings(shuffled))
}

func (s samples) targetsOfCost() (all []verdict) {
	for _, shape := range []string{"1x64", "8x8", "16x1"} {
		all = append(all, s.atMost("one key, "+shape+": network reads on the server for each lock", "contended/"+shape, "reads/pair", 2.049, "", "at most 2.0"))
	}
	for _, n := range []int{1000, 10_000} {
		name := fmt.Sprintf("%s parked waiters: ", thousands(float64(n)))
		scenario := fmt.Sprintf("parked/%d", n)
		all = append(all,
			s.atMost(name+"heap for each, with one context", scenario, "heap-B/waiter", 600, " B", "at most 600 B"),
			s.atMost(name+"goroutines of the library for each", scenario, "goroutines/waiter", 0.01, "", "none"),
			s.atMost(name+"commands in a TTL for each manager", scenario, "commands/manager/TTL", 20, "", "at most 20, however many wait"),
		)
	}
	all = append(all,
		s.atLeast("10,000 parked waiters in 4 processes: served a second", "parked/10000", "drained/s", 12_000),
		s.atLeast("10,000 parked waiters in one process: served a second", "parked/10000-1process", "drained/s", 40_000),
	)
	for _, n := range []int{0, 10_000, 100_000} {
		all = append(all, s.atMost(fmt.Sprintf("take-over after expiry, %s other keys: worst", thousands(float64(n))),
			fmt.Sprintf("takeover/%d", n), "late-max-ms", 20, " ms", "at most 20 ms"))
	}
	return append(all,
		s.atMost("100,000 locks on auto-renew: heap for each", "renew/100000", "heap-B/lock", 900, " B", "at most 900 B"),
		s.atMost("100,000 locks on auto-renew: client, of one core", "renew/100000", "client-cpu-%", 14.99, " %", "under 15 %"),
		s.atMost("100,000 locks on auto-renew: server, of one core", "renew/100000", "server-cpu-%", 14.99, " %", "under 15 %"),
		s.atMost("100,000 locks on auto-renew: lost", "renew/100000", "lost", 0, "", "none"),
	)
}

// faster wants ours to acquire so many times as often as another.
func (s samples) faster(target, scenario string, times float64, other string) verdict {
	v := s.compare(scenario, redislockPeer.name, other)
	v.target = fmt.Sprintf("%s: %g of %s", target, times, other)
	if times > 1 {
		v.target = fmt.Sprintf("%s: %g times %s", target, times, other)
	}
	v.reached = v.measured && v.times >= times
	return v
}

// compare tells how many times as often as another one acquired.
func (s samples) compare(scenario, who, other string) verdict {
	return s.compareBy("pairs/s", "/s", scenario, who, other)
}

// clientCPU tells how many times as much of it one takes as the plain floor.
func (s samples) clientCPU(scenario, who string) verdict {
	return s.compareBy("client-us/pair", " us", scenario, who, rawPeer.name)
}

func (s samples) compareBy(figure, unit, scenario, who, other string) (v verdict) {
	us, them := s.of(scenario, who, figure), s.of(scenario, other, figure)
	ratio := s.ratio(scenario, who, other, figure)
	if ratio.rounds == 0 {
		return v
	}
	v.ours, v.against = thousands(us.median)+unit, thousands(them.median)+unit
	v.ratio = hundredths(ratio.median)
	if low, high, ok := medianInterval(s.ratios(scenario, who, other, figure)); ok && ratio.rounds >= closeRounds {
		v.ratio = fmt.Sprintf("%.3f (95 %%: %.3f–%.3f)", ratio.median, low, high)
	} else if ratio.rounds > 1 {
		v.ratio += fmt.Sprintf(" (%s–%s)", hundredths(ratio.least), hundredths(ratio.most))
	}
	v.measured, v.times = true, ratio.median
	return v
}

// crossings tells how many locks a second there can be in the order in which ours were had, if a handover to another
// process takes a PING and all else no time. The ratio is to the earlier build.
func (s samples) crossings(scenario string) verdict {
	share, ping := s.of(scenario, redislockPeer.name, "crossings-%").median, s.ping(scenario)
	v := verdict{target: "– the most that this order allows", remark: true}
	if earlier := s.of(scenario, earlierName, "pairs/s").median; share > 0 && ping > 0 && earlier > 0 {
		most := 1e6 / (ping * share / 100)
		v.target += fmt.Sprintf(", as %.0f %% of the handovers go to another process", share)
		v.measured, v.ours, v.against, v.ratio = true, thousands(most)+"/s", thousands(earlier)+"/s", hundredths(most/earlier)
	}
	return v
}

// inRoundTrips wants a time of ours to be no longer than that of so many PINGs.
func (s samples) inRoundTrips(target, scenario, figure string, most float64) verdict {
	v := s.floorInRoundTrips(scenario, redislockPeer.name, figure)
	v.target, v.remark = fmt.Sprintf("%s: at most %g round trips", target, most), false
	v.reached = v.measured && v.times <= most
	return v
}

// floorInRoundTrips tells how many another takes.
func (s samples) floorInRoundTrips(scenario, who, figure string) verdict {
	v := verdict{target: "– what " + who + " takes", remark: true}
	if took, ping := s.of(scenario, who, figure), s.ping(scenario); took.rounds > 0 && ping > 0 {
		v.measured, v.times = true, took.median/ping
		v.ours, v.against, v.ratio = short(took.median)+" us", short(ping)+" us", hundredths(v.times)
	}
	return v
}

// hundredths writes a ratio.
func hundredths(ratio float64) string {
	if ratio >= 10 {
		return short(ratio)
	}
	return fmt.Sprintf("%.2f", ratio)
}

// beside compares with one of which no target speaks.
func (s samples) beside(scenario, other, what string) verdict {
	v := s.compare(scenario, redislockPeer.name, other)
	v.target, v.remark = "– beside "+other+", "+what, true
	return v
}

// limit tells what a floor reaches of that with which the target above compares.
func (s samples) limit(scenario, floor, other string) verdict {
	v := s.compare(scenario, floor, other)
	v.target, v.remark = "– what "+floor+" reaches of that", true
	return v
}

// bestVariant returns which peer was best on AutoPipeline.
func (s samples) bestVariant(scenario string) string {
	return s.bestOf(scenario, named(func(c contender) bool { return c.role == variant }))
}

func (s samples) atMost(target, scenario, figure string, limit float64, unit, said string) verdict {
	got := s.of(scenario, redislockPeer.name, figure)
	v := verdict{target: target, against: said}
	if got.rounds > 0 {
		v.ours, v.measured, v.reached = short(got.median)+unit, true, got.median <= limit
	}
	return v
}

func (s samples) atLeast(target, scenario, figure string, limit float64) verdict {
	v := s.atMost(target, scenario, figure, limit, "", "at least "+short(limit))
	v.reached = v.measured && s.of(scenario, redislockPeer.name, figure).median >= limit
	return v
}

// bestPeer returns which of the other libraries acquired most often.
func (s samples) bestPeer(scenario string) string {
	return s.bestOf(scenario, named(func(c contender) bool { return c.role == rival }))
}

// bestOf returns who of the named acquired most often.
func (s samples) bestOf(scenario string, names []string) string {
	if best := s.best(scenario, "pairs/s", names...); best != "" {
		return best
	}
	return "the best peer"
}

func named(is func(contender) bool) (names []string) {
	for _, c := range slices.DeleteFunc(contenders(), func(c contender) bool { return !is(c) }) {
		names = append(names, c.name)
	}
	return names
}
