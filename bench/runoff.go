package main

import (
	"math"
	"slices"
	"time"
)

// Two builds of the library often differ by a few percent, and two rounds of one build by twenty. So where the usual
// rounds leave open whether today's build keeps up with an earlier one, these two go on alone, in a run-off.

// keepsUp is the share of an earlier build's throughput that today's has to reach.
const keepsUp = 0.97

// runOff measures today's and the earlier build in further rounds, until it is clear on which side of keepsUp
// their ratio lies, or limit has passed. The scenario has just been run, with the samples so far as its result.
func (b *bench) runOff(soFar samples, all []contender, limit time.Duration) (more samples, err error) {
	s := b.scenario
	pair := slices.DeleteFunc(slices.Clone(all), func(c contender) bool {
		return !s.admits(c) || c.name != redislockPeer.name && c.name != earlierName
	})
	if len(soFar.toEarlier(s.name)) == 0 {
		return nil, nil
	}
	next := *b
	for end := time.Now().Add(limit); time.Now().Before(end) && !isClear(slices.Concat(soFar, more).toEarlier(s.name)); {
		next.round++
		for i := range pair {
			one, _, err := next.sample(pair[(i+next.round)%len(pair)])
			if err != nil {
				return nil, err
			}
			one.RunOff = true
			more = append(more, one)
		}
	}
	return more, nil
}

// toEarlier returns the ratio of today's throughput to the earlier build's, for each round.
func (s samples) toEarlier(scenario string) []float64 {
	return s.ratios(scenario, redislockPeer.name, earlierName, "pairs/s")
}

// isClear reports whether the ratios tell on which side of keepsUp their true median lies.
func isClear(ratios []float64) bool {
	low, high, ok := medianInterval(ratios)
	return ok && (low >= keepsUp || high < keepsUp)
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
