package main

import (
	"fmt"
	"math"
	"slices"
)

// charts are what there is to see.
func (s samples) charts() []chart {
	uncontended := s.chart(uncontendedAt(0), func(scenario, peer string) (float64, string) {
		us, ratio := s.of(scenario, peer, "pairs/s"), s.ratio(scenario, peer, rawPeer.name, "pairs/s")
		return orNone(ratio), fmt.Sprintf("%.0fk", us.median/1000)
	})
	uncontended.file, uncontended.line = "uncontended.svg", 1
	uncontended.title = "Locks a second, a key each, against SET NX PX by plain go-redis (= 1)"
	uncontended.axis = "times SET NX PX"
	uncontended.groups = goroutineHeads()

	shapes := []string{"contended/1x64", "contended/8x8-shuffled", "contended/16x1"}
	names := []string{"1 process x 64 callers", "8 x 8, in random order", "16 x 1"}
	contended := s.chart(shapes, func(scenario, peer string) (float64, string) {
		us := s.of(scenario, peer, "pairs/s")
		return orNone(us), fmt.Sprintf("%.1fk", us.median/1000)
	})
	contended.file, contended.title, contended.axis = "contended.svg", "Locks a second, one key for all", "locks/s"
	contended.groups = names

	scaled := func(figure string, by float64) chart {
		c := s.chart(shapes, func(scenario, peer string) (float64, string) {
			of := s.of(scenario, peer, figure)
			of.median /= by
			return orNone(of), short(of.median)
		})
		c.groups = names
		return c
	}
	fairness := scaled("spread-%", 100)
	fairness.file, fairness.axis = "fairness.svg", "fair shares"
	fairness.title = "Most served caller less least served, in fair shares (0 is fair)"

	waiting := scaled("acquire-p99-us", 1000)
	waiting.file, waiting.axis = "waiting.svg", "ms"
	waiting.title = "How long one in a hundred waits for one key, at least (99th percentile, ms)"

	takeOver := s.chart([]string{"takeover/0", "takeover/10000", "takeover/100000"}, func(scenario, peer string) (float64, string) {
		late := s.of(scenario, peer, "late-p50-ms")
		label := short(late.median)
		if s.of(scenario, peer, "never-%").median > 50 {
			label = "over " + label
		}
		return orNone(late), label
	})
	takeOver.file, takeOver.axis, takeOver.log, takeOver.floor = "takeover.svg", "ms", true, 0.5
	takeOver.title = "How late a dead holder's key is taken over (median, ms)"
	takeOver.groups = []string{"no other keys with a TTL", "10,000 others", "100,000 others"}

	memory := s.chart([]string{"parked/1000", "parked/10000"}, func(scenario, peer string) (float64, string) {
		heap, stack := s.of(scenario, peer, "heap-B/waiter"), s.of(scenario, peer, "stack-B/waiter")
		heap.median += stack.median
		return orNone(heap), short(heap.median)
	})
	memory.file, memory.axis, memory.title = "parked-memory.svg", "bytes", "Memory for each parked waiter (heap and stack, bytes)"
	memory.groups = []string{"1,000 waiters", "10,000 waiters"}

	commands := s.chart([]string{"parked/1000", "parked/10000"}, func(scenario, peer string) (float64, string) {
		rate := s.of(scenario, peer, "commands/s")
		return orNone(rate), short(rate.median)
	})
	commands.file, commands.axis, commands.log, commands.floor = "parked-commands.svg", "commands/s", true, 0.5
	commands.title, commands.groups = "Commands on the server while they are parked", memory.groups
	return append([]chart{s.serviceChart(), uncontended, contended, fairness, waiting, takeOver, memory, commands}, s.networkCharts()...)
}

// orNone returns the median, or NaN if nothing was measured.
func orNone(s summary) float64 {
	if s.rounds == 0 {
		return math.NaN()
	}
	return s.median
}

// chart returns the bars of all who took part in the scenarios, if all of these
// were measured.
func (s samples) chart(scenarios []string, bar func(scenario, peer string) (float64, string)) chart {
	for _, scenario := range scenarios {
		if !slices.Contains(s.scenarios(), scenario) {
			return chart{}
		}
	}
	advised := []string{guardPeer.name, replicasPeer.name, waitPeer.name} // only serviceChart shows them
	peers := slices.DeleteFunc(s.peers(""), func(name string) bool { return slices.Contains(advised, name) })
	return chart{bars: barsOf(peers, scenarios, bar)}
}

// barsOf returns a bar in each group for those of the peers that have a colour and a value.
func barsOf[G any](peers []string, groups []G, bar func(group G, peer string) (float64, string)) (all []bars) {
	for _, peer := range peers {
		if colours[peer] == nil {
			continue // the tables have all
		}
		b, some := bars{library: peer}, false
		for _, group := range groups {
			value, label := bar(group, peer)
			b.values, b.labels = append(b.values, value), append(b.labels, label)
			some = some || !math.IsNaN(value)
		}
		if some {
			all = append(all, b)
		}
	}
	return all
}

// ways returns the names that a scenario has on loopback and over networks, as far as it was measured.
func (s samples) ways(scenario string) (names []string) {
	for _, name := range s.scenarios() {
		if on, _ := wayOf(name); on == scenario {
			names = append(names, name)
		}
	}
	return names
}

// networkCharts show locks a second over the round trip, of those who were measured with each.
func (s samples) networkCharts() (all []chart) {
	for i, title := range []string{
		"Locks a second of 16 goroutines, by round trip, against SET NX PX (= 1)",
		"Locks a second by round trip: one key, 8 x 8 callers in line process by process",
	} {
		ways := s.ways(plotted[i])
		if len(ways) < 2 {
			continue
		}
		c := s.chart(ways, func(scenario, peer string) (float64, string) {
			us := s.of(scenario, peer, "pairs/s")
			if i == 0 {
				ratio := s.ratio(scenario, peer, rawPeer.name, "pairs/s")
				return orNone(ratio), short(us.median)
			}
			return orNone(us), short(us.median)
		})
		c.bars = slices.DeleteFunc(c.bars, func(b bars) bool { return slices.ContainsFunc(b.values, math.IsNaN) })
		c.title = title
		c.file, c.axis, c.line = "network-uncontended.svg", "times SET NX PX", 1
		if i == 1 {
			c.file, c.axis, c.line, c.log, c.floor = "network-contended.svg", "locks/s", 0, true, 10
		}
		for _, name := range ways {
			_, roundTrip := wayOf(name)
			if roundTrip == "" {
				roundTrip = "loopback"
			}
			c.groups = append(c.groups, roundTrip)
		}
		all = append(all, c)
	}
	return all
}

// serviceChart shows the README's table.
func (s samples) serviceChart() chart {
	c := chart{file: "service.svg", axis: "ms", log: true, floor: 1}
	c.title = fmt.Sprintf("Wait at %s: median and range of %d rounds", describeService(readmeService), s.roundCount(readmeService))
	for _, f := range readmeFigures {
		c.groups = append(c.groups, f.text)
	}
	wait := func(f headlineFigure, peer string) summary { return s.of(f.scenario, peer, f.figure).in(f.unit) }
	c.bars = barsOf(inChecklist, readmeFigures, func(f headlineFigure, peer string) (float64, string) {
		return orNone(wait(f, peer)), short(wait(f, peer).median)
	})
	for i, b := range c.bars {
		for _, f := range readmeFigures {
			c.bars[i].ranges = append(c.bars[i].ranges, wait(f, b.library))
		}
	}
	return c
}

// goroutineHeads names the numbers of goroutines.
func goroutineHeads() (heads []string) {
	for _, n := range goroutines {
		heads = append(heads, thousands(float64(n)))
	}
	heads[0] += " goroutine"
	return heads
}
