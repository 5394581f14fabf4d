package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"
)

const overloadName = "overload"

// An overloading has managers take free keys on a server of limited capacity, which stalls once. Each of them also holds a
// lock that it renews.
type overloading struct {
	managers int
	capacity int // locks a second that share no pipeline
	ttl      time.Duration

	calm, stall, recovery, watch time.Duration // one after another; only the requests of the last count
}

// overload is a fleet at a hundredth of its size, so that the machine's own cores are no limit.
var overload = overloading{
	managers: 30, capacity: 90, ttl: 10 * time.Second,
	calm: time.Second, stall: 2 * time.Second, recovery: 10 * time.Second, watch: 10 * time.Second,
}

// demands are the rates of requests, as multiples of the capacity, each with the percentage that we want to serve.
var demands = []struct{ times, target float64 }{{0.5, 99}, {0.9, 95}, {1.5, 70}}

// atDemand names a figure of one of the demands.
func atDemand(times float64, figure string) string { return fmt.Sprintf("x%g-%s", times, figure) }

func (o overloading) scenario() scenario {
	return scenario{
		name: overloadName, rounds: 1, limit: 2 * time.Minute, takes: queuers, measure: o.measure,
		use: use{ttl: o.ttl, overloaded: true}, // no processes: it opens its own, behind the bottlenecks
	}
}

// measure measures all demands at once, each with its own managers and bottleneck, as they mostly wait.
func (o overloading) measure(ctx context.Context, b *bench, c contender, _ []peer) (figures, error) {
	each := make([]figures, len(demands))
	err := inParallel(len(demands), func(i int) (err error) {
		each[i], err = o.measureAt(ctx, b, c, demands[i].times, uint64(b.round*len(demands)+i))
		return err
	})
	all := make(figures)
	for _, f := range each {
		maps.Copy(all, f)
	}
	return all, err
}

func (o overloading) measureAt(ctx context.Context, b *bench, c contender, times float64, seed uint64) (figures, error) {
	server, err := openBottleneck(b.site.addrs()[0])
	if err != nil {
		return nil, err
	}
	defer server.close()
	peers, held := make([]peer, o.managers), make([]func() bool, o.managers)
	for i := range peers {
		if peers[i], err = c.open([]string{server.listener.Addr().String()}, o.ttl, c.best(b.scenario.use)); err != nil {
			return nil, err
		}
		defer peers[i].Close()
		var release func() error
		if held[i], release, err = warmUpAndKeep(ctx, peers[i], fmt.Sprint("kept", seed, "-", i)); err != nil {
			return nil, err
		}
		defer release() // fails if the lock was lost, which is counted
	}

	l, watchFrom := load{rate: times * float64(o.capacity)}, o.calm+o.stall+o.recovery
	requests := l.plan(seed, len(peers), watchFrom+o.watch)
	server.limit(o.capacity)
	server.dials.Store(0)
	played := make(chan error, 1)
	go func() { played <- l.offer(ctx, peers, requests) }()
	time.Sleep(o.calm)
	server.stall(o.stall)
	time.Sleep(o.stall + o.recovery + o.watch + requestTimeout)

	dials, lost := server.dials.Load(), 0
	for _, isHeld := range held {
		if !isHeld() {
			lost++
		}
	}
	server.lift() // the backlog could take minutes
	if err := <-played; err != nil {
		return nil, err
	}
	return figures{
		atDemand(times, "served-%"): 100 * servedFrom(watchFrom, requests),
		atDemand(times, "lost"):     float64(lost),
		atDemand(times, "dials"):    float64(dials),
	}, nil
}

// warmUpAndKeep has a peer take the key a few times, for its connections and scripts, and then keep it.
func warmUpAndKeep(ctx context.Context, p peer, key string) (held func() bool, release func() error, _ error) {
	keeper, ok := p.(keeper)
	if !ok {
		return nil, nil, errors.New("does not renew")
	}
	for range 3 {
		release, err := p.Acquire(ctx, key)
		if err == nil {
			err = release()
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return keeper.Keep(ctx, key)
}

// servedFrom returns the share of the requests from a time on that had their lock before their deadline.
func servedFrom(from time.Duration, requests []request) float64 {
	var all, served float64
	for _, r := range requests {
		if r.at < from {
			continue
		}
		all++
		if r.acquired && r.wait < requestTimeout { // by default, go-redis reads on after a deadline
			served++
		}
	}
	return served / max(all, 1)
}
