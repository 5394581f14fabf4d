package main

import (
	"slices"
	"time"
)

// idealWaits returns, sorted, how long the requests for hot keys would wait for a fair lock that costs nothing but its round
// trips: one to ask, or one from a release to the next holder.
func (l load) idealWaits(requests []request, roundTrip time.Duration) (waits []time.Duration) {
	released := make(map[string]time.Duration)
	for _, r := range requests {
		if r.guards == nil {
			continue
		}
		held := max(r.at, released[r.keys[0]]) + roundTrip
		released[r.keys[0]] = held + l.hold
		waits = append(waits, held-r.at)
	}
	slices.Sort(waits)
	return waits
}

// idealHotKey returns the 99th percentile of those waits in µs, over the rounds of the README's service.
func (r *results) idealHotKey() summary {
	span, err := time.ParseDuration(r.Span)
	if err != nil {
		return summary{}
	}
	l, roundTrip := serviceLoad(lightRate), time.Duration(r.Samples.common(readmeService, "ping-us")*float64(time.Microsecond))
	var rounds []float64
	for round := range r.Samples.roundCount(readmeService) {
		requests := l.plan(measuredSeed(round), serviceProcesses, serviceSpans*span)
		rounds = append(rounds, micros(percentile(l.idealWaits(requests, roundTrip), 99)))
	}
	return summarize(rounds)
}
