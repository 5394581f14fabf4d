package main

import (
	"cmp"
	"fmt"
	"slices"
)

// A verdict is what became of a target.
type verdict struct {
	target, ours, against, ratio string
	times                        float64 // the ratio
	measured, reached            bool
	failed                       bool // ours has no figure, and so misses the target
}

// targets tells for each target whether it was reached.
func (s samples) targets() []verdict {
	return slices.Concat(s.targetsOfAService(), s.targetsOnLoopback(), s.targetsOverANetwork(), s.targetsOfTheGuard(),
		s.targetsOfCost(), s.targetsUnderOverload())
}

func (s samples) targetsOfAService() (all []verdict) {
	hot, free := waitFigure("hot", 99), waitFigure("free", 50)
	for _, rate := range serviceRates() {
		scenario := atRoundTrip(serviceName(rate), far)
		all = append(all,
			s.shorter("hot key, 99th percentile", scenario, hot, 1/2.5, s.leastPeer(scenario, hot)),
			s.shorter("free key, median", scenario, free, 1.05, s.leastPeer(scenario, free)),
		)
	}
	light, heavy := serviceName(lightRate), serviceName(heavyRate)
	return append(all,
		s.shorter("free key, median", light, free, 1.15, s.leastPeer(light, free)),
		s.shorter("Redis CPU per lock", atRoundTrip(heavy, far), "server-us/pair", 1, bsmPeer.name),
	)
}

func (s samples) targetsOnLoopback() []verdict {
	const some, many, local = "uncontended/16", "uncontended/256", "contended/1x64"
	linger := s.compare("uncontended/1", lingerPeer.name, rawPeer.name)
	linger.target, linger.reached = "1 goroutine, WithLinger: 20 times "+rawPeer.name, linger.times >= 20
	return []verdict{
		linger,
		s.faster("uncontended, 16 goroutines", some, 1.2, s.bestPeer(some)),
		s.faster("uncontended, 256 goroutines", many, 1.7, rueidislockPeer.name),
		s.faster("uncontended, 256 goroutines", many, 0.8, onAutoPipeline(rawPeer, floor).name),
		s.faster("one key, 1x64", local, 4, s.bestPeer(local)),
		s.atMost("one key, 1x64: most served less least served", local, "spread", 2, "", "at most 2"),
	}
}

func (s samples) targetsOverANetwork() (all []verdict) {
	for _, t := range []struct {
		goroutines int
		times      float64
	}{{16, 0.95}, {64, 0.95}, {256, 1.05}} {
		scenario := atRoundTrip(fmt.Sprint("uncontended/", t.goroutines), far)
		all = append(all, s.faster(fmt.Sprintf("%s, %d goroutines", nameOfWay(scenario), t.goroutines), scenario, t.times, s.bestPeer(scenario)))
	}
	const (
		many                 = "uncontended/256@1ms"
		local, mixed, spread = "contended/1x64@1ms", "contended/8x8@1ms", "contended/16x1@1ms"
	)
	return append(all,
		s.faster("+ 1 ms, 256 goroutines", many, 1.2, s.bestPeer(many)),
		s.faster("+ 1 ms, one key, 1x64", local, 15, s.bestPeer(local)),
		s.faster("+ 1 ms, one key, 8x8", mixed, 3, s.bestPeer(mixed)),
		s.faster("+ 1 ms, one key, 16x1", spread, 1.2, s.bestPeer(spread)),
		s.inRoundTrips("+ 1 ms, one key, 16x1: a handover, median", spread, "handoff-p50-us", 1.25),
	)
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

func (s samples) targetsUnderOverload() (all []verdict) {
	for _, demand := range []struct{ times, target float64 }{{0.5, 99}, {0.9, 95}, {1.5, 70}} {
		name := fmt.Sprintf("overload, %g times the capacity: ", demand.times)
		all = append(all,
			s.atLeast(name+"served, %", overload.name, atDemand(demand.times, "served-%"), demand.target),
			s.atMost(name+"renewed locks lost", overload.name, atDemand(demand.times, "lost"), 0, "", "none"),
		)
	}
	return all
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

// shorter wants a time of ours in a service to be at most so many times another's.
func (s samples) shorter(target, scenario, figure string, times float64, other string) verdict {
	v := s.compareBy(scenario, redislockPeer.name, other, figure, " µs")
	v.target = fmt.Sprintf("%s, %s: at most %g of %s", describeService(scenario), target, times, other)
	v.reached = v.measured && v.times <= times
	return v
}

// compare tells how many times as often as another one acquired.
func (s samples) compare(scenario, who, other string) verdict {
	return s.compareBy(scenario, who, other, "pairs/s", "/s")
}

// compareBy tells how many times another's a figure is.
func (s samples) compareBy(scenario, who, other, figure, unit string) (v verdict) {
	us, them := s.of(scenario, who, figure), s.of(scenario, other, figure)
	ratio := s.ratio(scenario, who, other, figure)
	if ratio.rounds == 0 {
		v.failed = s.state(scenario, who) == failed
		return v
	}
	v.ours, v.against = thousands(us.median)+unit+s.mark(scenario, who), thousands(them.median)+unit+s.mark(scenario, other)
	v.ratio = hundredths(ratio.median) + rangeOf(ratio)
	v.measured, v.times = true, ratio.median
	return v
}

// inRoundTrips wants a time of ours to be no longer than that of so many PINGs.
func (s samples) inRoundTrips(target, scenario, figure string, most float64) verdict {
	v := verdict{target: fmt.Sprintf("%s: at most %g round trips", target, most), failed: s.state(scenario, redislockPeer.name) == failed}
	if took, ping := s.of(scenario, redislockPeer.name, figure), s.common(scenario, "ping-us"); took.rounds > 0 && ping > 0 {
		v.measured, v.times = true, took.median/ping
		v.ours, v.against, v.ratio = short(took.median)+" µs", short(ping)+" µs", hundredths(v.times)
		v.reached = v.times <= most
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

// rangeOf writes the lowest and the highest of the rounds, to follow their median. One round has no range.
func rangeOf(s summary) string {
	if s.rounds < 2 {
		return ""
	}
	return fmt.Sprintf(" (%s–%s)", hundredths(s.least), hundredths(s.most))
}

func (s samples) atMost(target, scenario, figure string, limit float64, unit, said string) verdict {
	got := s.of(scenario, redislockPeer.name, figure)
	v := verdict{target: target, against: said, failed: s.state(scenario, redislockPeer.name) == failed}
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
	return cmp.Or(s.best(scenario, "pairs/s", namesOf(rival, single)...), "the best peer")
}

// leastPeer returns which of the other libraries has the lowest figure.
func (s samples) leastPeer(scenario, figure string) string {
	return cmp.Or(s.least(scenario, figure, namesOf(rival, single)...), "the best peer")
}
