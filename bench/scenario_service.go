package main

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"time"
)

// A service is measured at two rates of requests per second. The heavy one is the highest that all libraries can keep
// up with on the machine: see chooseHeavyRate.
const lightRate, highestRate = 1000, 5000

var heavyRate = highestRate

func serviceRates() []int { return []int{lightRate, heavyRate} }

func serviceName(rate int) string { return fmt.Sprint(ofService, "/", rate) }

// chooseHeavyRate lowers heavyRate until every library keeps up at a quarter more than that rate: few requests time out,
// and the median wait for a free key stays below two round trips. Beyond that, waits measure the machine and not the lock.
// The margin is for a machine whose speed varies during the run. The lowest rate needs no trial: if that is too much as
// well, the reports say so.
func (b *bench) chooseHeavyRate(all []contender, dir string) error {
	const few = 10 // a library may lose a waiter at any rate
	libraries := slices.DeleteFunc(slices.Clone(all), func(c contender) bool { return c.role != ours && c.role != rival })
	fallsBehind := func(s sample) bool {
		return s.Failure != "" || s.Figures["timed-out"] > few || s.Figures[waitFigure("free", 50)] > micros(2*far)
	}
	for heavyRate = highestRate; heavyRate > 2*lightRate; heavyRate -= lightRate {
		s := service(heavyRate * 5 / 4).over(far)
		if err := b.enter(s.on, s.roundTrip, dir); err != nil {
			return err
		}
		trial := &bench{site: b.site, span: b.span, rounds: 1, log: b.log}
		samples, err := trial.run(s, libraries)
		if err != nil || !slices.ContainsFunc(samples, fallsBehind) {
			return err
		}
	}
	return nil
}

// percentiles are those of the waits that are recorded.
var percentiles = []int{25, 50, 75, 90, 95, 99}

const serviceProcesses = 4

func serviceLoad(rate int) load {
	return load{rate: float64(rate), hotRate: 320, hotKeys: 4, hold: 2 * time.Millisecond}
}

// measuredSeed returns the seed of the arrivals that a round measures. The seed before it is that of the warm-up.
func measuredSeed(round int) uint64 { return uint64(2*round + 1) }

// service has requests arrive at random in 4 processes. A few keys are hot, and each lock is held for a moment.
func service(rate int) scenario {
	l := serviceLoad(rate)
	return scenario{
		name: serviceName(rate), use: use{processes: serviceProcesses, ttl: ttl, arriving: true}, limit: time.Minute,
		takes: func(c contender) bool { return queuers(c) || c.only == ofService },
		measure: func(ctx context.Context, b *bench, _ contender, peers []peer) (figures, error) {
			return b.endure(ctx, l, peers, serviceSpans*b.span)
		},
	}
}

// serviceSpans is how many times as long as others a service is measured: a 99th percentile needs many requests.
const serviceSpans = 3

// endure puts the peers under a load, first to warm up and then for the span.
func (b *bench) endure(ctx context.Context, l load, peers []peer, span time.Duration) (figures, error) {
	seed := measuredSeed(b.round)
	if err := l.play(ctx, peers, l.plan(seed-1, len(peers), span/5)); err != nil {
		return nil, err
	}
	requests := l.plan(seed, len(peers), span)
	spent, err := b.spentOn(ctx, l, peers, requests)
	if err != nil {
		return nil, err
	}
	hot, free, timedOut := waits(requests)
	f := figures{"timed-out": float64(timedOut)}
	for _, p := range percentiles {
		f[waitFigure("hot", p)], f[waitFigure("free", p)] = micros(percentile(hot, p)), micros(percentile(free, p))
	}
	spent.record(f, len(requests)-timedOut)
	return f, nil
}

// spentOn plays the requests, and returns what was spent on them.
func (b *bench) spentOn(ctx context.Context, l load, peers []peer, requests []request) (cost, error) {
	runtime.GC()
	before, err := b.site.spent()
	if err != nil {
		return cost{}, err
	}
	if err := l.play(ctx, peers, requests); err != nil {
		return cost{}, err
	}
	after, err := b.site.spent()
	return after.since(before), err
}

// waitFigure names a percentile of the wait for a "hot" or a "free" key.
func waitFigure(keys string, percentile int) string {
	return fmt.Sprintf("%s-p%d-us", keys, percentile)
}
