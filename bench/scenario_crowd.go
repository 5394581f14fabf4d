package main

import (
	"context"
	"fmt"
	"time"
)

// A crowding sends jobs to one key, up to several times as many as the key can serve. A job ends with its caller's
// deadline, as a database transaction does, so a lock that comes too late is of no use.
type crowding struct {
	managers       int
	work, deadline time.Duration // of a job
	settle, watch  time.Duration // one after another; only jobs that finish in the last count
}

var crowd = crowding{
	managers: 4, work: 50 * time.Millisecond, deadline: 2 * time.Second,
	settle: 5 * time.Second, watch: 15 * time.Second,
}

// crowdDemands are the rates of jobs, as multiples of the key's capacity.
var crowdDemands = []float64{0.8, 2, 4}

// crowdWait is the wait timeout of impatientPeer.
const crowdWait = time.Second

// capacity is how many jobs a second would finish if handovers took no time.
func (c crowding) capacity() float64 { return 1 / c.work.Seconds() }

func (c crowding) scenario(quick bool) scenario {
	if quick {
		c.settle, c.watch = 0, time.Second
	}
	return scenario{
		name: string(ofCrowd), rounds: 1, limit: time.Minute, measure: c.measure,
		use:   use{processes: c.managers, ttl: 10 * time.Second, crowded: true},
		takes: func(c contender) bool { return queuers(c) || c.only == ofCrowd },
	}
}

// measure gives each demand a key of its own.
func (c crowding) measure(ctx context.Context, b *bench, _ contender, peers []peer) (figures, error) {
	return b.atEachDemand(crowdDemands, func(times float64, seed uint64) (figures, error) {
		rate := times * c.capacity()
		l := load{rate: rate, hotRate: rate, hotKeys: 1, prefix: fmt.Sprint(seed), hold: c.work, deadline: c.deadline, byDo: true}
		requests := l.plan(seed, len(peers), c.settle+c.watch)
		if err := l.play(ctx, peers, requests); err != nil {
			return nil, err
		}
		return c.count(requests), nil
	})
}

// count returns the rates at which jobs arrived and finished during the watch.
func (c crowding) count(requests []request) figures {
	watched := func(at time.Duration) bool { return c.settle <= at && at < c.settle+c.watch }
	var arrived, finished float64
	for _, r := range requests {
		if watched(r.at) {
			arrived++
		}
		if r.finished && watched(r.at+r.wait+c.work) {
			finished++
		}
	}
	return figures{"arrived/s": arrived / c.watch.Seconds(), "finished/s": finished / c.watch.Seconds()}
}
