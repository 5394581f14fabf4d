package main

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// percentile returns the p-th percentile of sorted durations, 0 for none.
func percentile(sorted []time.Duration, p int) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[min(len(sorted)*p/100, len(sorted)-1)]
}

func micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }
func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// A summary is what the rounds of one figure come to.
type summary struct {
	median, least, most float64
	rounds              int
}

// in returns the summary in units of so much.
func (s summary) in(unit float64) summary {
	return summary{s.median / unit, s.least / unit, s.most / unit, s.rounds}
}

// summarize returns the median and the bounds of the values.
func summarize(values []float64) summary {
	if len(values) == 0 {
		return summary{}
	}
	sorted := slices.Sorted(slices.Values(values))
	middle := len(sorted) / 2
	median := sorted[middle]
	if len(sorted)%2 == 0 {
		median = (sorted[middle-1] + sorted[middle]) / 2
	}
	return summary{median, sorted[0], sorted[len(sorted)-1], len(sorted)}
}

// medianInterval returns two of the values between which the true median lies with a confidence of 95 % or more. Each
// value is below that median with a chance of one half, whatever their distribution is (the sign test). It takes at
// least six values.
func medianInterval(values []float64) (low, high float64, ok bool) {
	n, outside := len(values), 0
	logFactorial := func(k int) float64 { return first(math.Lgamma(float64(k + 1))) }
	for below := 0.0; ; outside++ { // the chance that no more than so many values are below the median
		below += math.Exp(logFactorial(n) - logFactorial(outside) - logFactorial(n-outside) - float64(n)*math.Ln2)
		if below > 0.025 {
			break
		}
	}
	if outside == 0 {
		return 0, 0, false
	}
	sorted := slices.Sorted(slices.Values(values))
	return sorted[outside-1], sorted[n-outside], true
}

// samples are all that was measured.
type samples []sample

// of returns what the rounds of a scenario found of a peer's figure.
func (s samples) of(scenario, peer, figure string) summary {
	var values []float64
	for _, one := range s {
		if value, ok := one.Figures[figure]; ok && one.Scenario == scenario && one.Peer == peer && one.Failure == "" {
			values = append(values, value)
		}
	}
	return summarize(values)
}

// ratio returns how the figures of two peers compare, a to b. Its median is the ratio of the two medians, and its bounds are
// those of the rounds' ratios. Both come from the rounds that both peers have completed, so the median lies within the bounds.
func (s samples) ratio(scenario, a, b, figure string) summary {
	ratio := summarize(s.ratios(scenario, a, b, figure))
	if ratio.rounds > 0 {
		as, bs := s.pairs(scenario, a, b, figure)
		ratio.median = summarize(as).median / summarize(bs).median
	}
	return ratio
}

// ratios returns the ratio of each round that both peers have completed, in any order.
func (s samples) ratios(scenario, a, b, figure string) []float64 {
	ratios, bs := s.pairs(scenario, a, b, figure)
	for i := range ratios {
		ratios[i] /= bs[i]
	}
	return ratios
}

// pairs returns the figures of two peers in each round that both have completed. It leaves out a round in which b's is 0.
func (s samples) pairs(scenario, a, b, figure string) (as, bs []float64) {
	of := func(peer string) map[int]float64 {
		values := make(map[int]float64)
		for _, one := range s {
			if value, ok := one.Figures[figure]; ok && one.Scenario == scenario && one.Peer == peer && one.Failure == "" {
				values[one.Round] = value
			}
		}
		return values
	}
	others := of(b)
	for round, value := range of(a) {
		if other := others[round]; other != 0 {
			as, bs = append(as, value), append(bs, other)
		}
	}
	return as, bs
}

// rounds returns the samples of a peer in a scenario.
func (s samples) rounds(scenario, peer string) (some samples) {
	for _, one := range s {
		if one.Scenario == scenario && one.Peer == peer {
			some = append(some, one)
		}
	}
	return some
}

// roundCount returns how often a scenario was measured.
func (s samples) roundCount(scenario string) (n int) {
	for _, one := range s {
		if one.Scenario == scenario {
			n = max(n, one.Round+1)
		}
	}
	return n
}

// The states in which figures are missing, or include a backlog.
const (
	failed    = "failed"    // in every round
	saturated = "saturated" // in at least one round
)

// backlog is several times what any of the libraries adds to a round trip while it gets a core.
const backlog = 2500 * time.Microsecond

// state returns failed, saturated, or "".
func (s samples) state(scenario, peer string) string {
	switch rounds := s.rounds(scenario, peer); {
	case rounds != nil && !slices.ContainsFunc(rounds, func(one sample) bool { return one.Failure == "" }):
		return failed
	case slices.ContainsFunc(rounds, sample.saturated):
		return saturated
	}
	return ""
}

// saturated reports whether the round succeeded, with a median wait for a free key that exceeds the round trip by more
// than backlog.
func (s sample) saturated() bool {
	roundTrip := s.Figures["ping-us"]
	if s.Peer == replicasPeer.name || s.Peer == waitPeer.name {
		roundTrip *= 2 // by way of a replica
	}
	return s.Failure == "" && s.Figures[waitFigure("free", 50)] > roundTrip+micros(backlog)
}

// saturation says what was measured in a saturated round. The cause may be the machine or the lock.
var saturation = fmt.Sprintf("the median wait for a free key exceeded its round trips by over %g ms", millis(backlog))

// saturationMark follows a figure that has a saturated round.
const saturationMark = "†"

// mark returns what follows a peer's figures in a table: saturationMark, or "".
func (s samples) mark(scenario, peer string) string {
	if s.state(scenario, peer) == saturated {
		return saturationMark
	}
	return ""
}

// failure returns what went wrong with a peer in a scenario, if anything did.
func (s samples) failure(scenario, peer string) string {
	for _, one := range s {
		if one.Scenario == scenario && one.Peer == peer && one.Failure != "" {
			return one.Failure
		}
	}
	return ""
}

// best returns the peer with the highest median of a figure.
func (s samples) best(scenario, figure string, peers ...string) string {
	best := ""
	for _, peer := range peers {
		if s.of(scenario, peer, figure).median > s.of(scenario, best, figure).median {
			best = peer
		}
	}
	return best
}

// least returns the peer with the lowest median of a figure, among those that have it.
func (s samples) least(scenario, figure string, peers ...string) string {
	least := ""
	for _, peer := range peers {
		if of := s.of(scenario, peer, figure); of.rounds > 0 && (least == "" || of.median < s.of(scenario, least, figure).median) {
			least = peer
		}
	}
	return least
}

// scenarios returns the names of what was measured, in order.
func (s samples) scenarios() (names []string) {
	for _, one := range s {
		if !slices.Contains(names, one.Scenario) {
			names = append(names, one.Scenario)
		}
	}
	return names
}

// peers returns the names of who took part in a scenario, or in any if it is "".
func (s samples) peers(scenario string) (names []string) {
	for _, one := range s {
		if (scenario == "" || one.Scenario == scenario) && !slices.Contains(names, one.Peer) {
			names = append(names, one.Peer)
		}
	}
	return names
}

// common returns the median of a figure that does not depend on the peer, over all peers of a scenario.
func (s samples) common(scenario, figure string) float64 {
	var values []float64
	for _, one := range s {
		if value, ok := one.Figures[figure]; ok && one.Scenario == scenario {
			values = append(values, value)
		}
	}
	return summarize(values).median
}
