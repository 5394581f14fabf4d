package main

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"time"
)

// throughput has callers acquire and release as fast as they can, a key each, or
// several callers a key.
func throughput(name string, u use) scenario {
	u.ttl = ttl
	takes := func(c contender) bool {
		if c.ownKeys > 0 {
			return u.callers <= c.ownKeys && !u.contended()
		}
		if c.line {
			return u.keys == 1 && u.callers > 1
		}
		return !c.uncontended || u.keys > 1 || u.callers == 1
	}
	return scenario{name: name, use: u, limit: 15 * time.Second, takes: takes, measure: measureThroughput}
}

// goroutines are the numbers of callers that are measured with a key each.
var goroutines = []int{1, 4, 16, 64, 256, 1024}

// uncontended has n callers with a key each. Variants and the rarer floors take part with every other number.
func uncontended(n int) scenario {
	s := throughput(fmt.Sprint("uncontended/", n), use{processes: 1, callers: n, keys: n})
	s.rounds = 3
	if slices.Index(goroutines, n)%2 == 1 {
		s.takes = func(c contender) bool { return plain(c) || c.name == guardPeer.name && n == guardPeer.ownKeys }
	}
	return s
}

// shuffled is 8x8 with its callers in a random order. Callers that all begin at once line up process by process, and a
// short measurement keeps much of that order. This is the order that they tend to in the long run.
func shuffled() scenario {
	s := throughput("contended/8x8-shuffled", use{processes: 8, callers: 64, keys: 1, shuffled: true})
	s.rounds, s.takes = 3, queuers
	return s
}

func measureThroughput(ctx context.Context, b *bench, _ contender, peers []peer) (figures, error) {
	return b.work(ctx, newDrive(peers, b.scenario.use), nil)
}

// work has the callers warm up and work. If the scenario has a fault, it comes
// between the two, in each round to another server; struck, if not nil, is called then.
func (b *bench) work(ctx context.Context, d *drive, struck func()) (figures, error) {
	d.patience = cmp.Or(b.scenario.patience, patience)
	if b.scenario.fault != "" {
		d.patience = max(d.patience, patience) // nothing is wrong yet
	}
	warm, _ := d.run(ctx, b.span/5) // connections, scripts
	if acquired, _, _, err := sum(warm); err != nil || acquired == 0 && !b.scenario.deadlock {
		return nil, cmp.Or(err, errHung)
	}
	runtime.GC()
	if b.scenario.fault != "" {
		if err := b.site.strike(b.scenario.fault, b.struck()); err != nil {
			return nil, err
		}
		d.patience = cmp.Or(b.scenario.patience, patience)
		d.giveUp = func() { _ = b.site.heal() } // what fails is seen by reset
	}
	if struck != nil {
		struck()
	}
	before, err := b.site.spent()
	if err != nil {
		return nil, err
	}
	tallies, took := d.run(ctx, b.span)
	after, err := b.site.spent()
	if err != nil {
		return nil, err
	}
	acquired, acquire, handoff, err := sum(tallies)
	if err != nil {
		return nil, err
	}
	if acquired == 0 && b.scenario.fault == "" && !b.scenario.deadlock {
		return nil, errHung
	}
	n, pair := float64(acquired), pairs(tallies)
	f := figures{
		"pairs/s":        n / took.Seconds(),
		"acquire-p50-us": micros(percentile(acquire, 50)),
		"acquire-p99-us": micros(percentile(acquire, 99)),
		"pair-p50-us":    micros(percentile(pair, 50)),
		"pair-p99-us":    micros(percentile(pair, 99)),
		"pair-max-us":    micros(percentile(pair, 100)),
		"hung":           float64(hung(tallies)),
	}
	d.each(f, tallies, took)
	if before.asked == after.asked {
		after.since(before).record(f, acquired)
	}
	if b.scenario.use.contended() {
		most, share := spread(tallies)
		f["spread"], f["spread-%"] = float64(most), 100*share
		f["crossings-%"] = 100 * float64(crossings(tallies)) / max(n, 1)
		if len(handoff) > 0 {
			f["handoff-p50-us"] = micros(percentile(handoff, 50))
			f["handoff-p99-us"] = micros(percentile(handoff, 99))
		}
	}
	return f, nil
}

// struck returns which server has the fault in this round.
func (b *bench) struck() int { return b.round % len(b.site.servers) }

func first[A, B any](a A, _ B) A { return a }
