package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// An overloading has managers take locks on a server of limited capacity, which stalls once. Each of them also holds a
// lock that it renews.
type overloading struct {
	name     string
	demands  []float64 // the rates of requests, as multiples of the capacity
	keys     int       // that all requests share; 0: each has its own
	managers int
	capacity int // locks a second that share no pipeline
	ttl      time.Duration

	calm, stall, recovery, watch time.Duration // one after another; only the requests of the last count
}

// overload is a fleet at a hundredth of its size, so that the machine's own cores are no limit.
var overload = overloading{
	name: "overload", demands: []float64{0.5, 0.9, 1.5},
	managers: 30, capacity: 90, ttl: 10 * time.Second,
	calm: time.Second, stall: 2 * time.Second, recovery: 10 * time.Second, watch: 10 * time.Second,
}

// onSharedKeys returns the same with requests that may have to wait for each other. Waiting costs commands, so the
// demands are lower.
func (o overloading) onSharedKeys() overloading {
	o.name, o.keys, o.demands = o.name+"/shared", 20, []float64{0.3, 0.5, 0.9}
	return o
}

// atDemand names a figure of one of the demands.
func atDemand(times float64, figure string) string { return fmt.Sprintf("x%g-%s", times, figure) }

// atEachDemand measures all demands at once, as they mostly wait, and names their figures by atDemand.
func (b *bench) atEachDemand(demands []float64, measure func(times float64, seed uint64) (figures, error)) (figures, error) {
	each := make([]figures, len(demands))
	err := inParallel(len(demands), func(i int) (err error) {
		each[i], err = measure(demands[i], uint64(b.round*len(demands)+i))
		return err
	})
	all := make(figures)
	for i, f := range each {
		for name, value := range f {
			all[atDemand(demands[i], name)] = value
		}
	}
	return all, err
}

func (o overloading) scenario(quick bool) scenario {
	if quick {
		o.calm, o.stall, o.recovery, o.watch = 0, o.stall/10, 0, time.Second
	}
	return scenario{
		name: o.name, rounds: 1, limit: 2 * time.Minute, takes: queuers, measure: o.measure,
		use: use{ttl: o.ttl, overloaded: true, crowded: o.keys > 0}, // no processes: it opens its own, behind the bottlenecks
	}
}

// measure gives each demand its own managers, keys and bottleneck.
func (o overloading) measure(ctx context.Context, b *bench, c contender, _ []peer) (figures, error) {
	return b.atEachDemand(o.demands, func(times float64, seed uint64) (figures, error) {
		return o.measureAt(ctx, b, c, times, seed)
	})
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
	if o.keys > 0 {
		l.hotRate, l.hotKeys, l.prefix = l.rate, o.keys, fmt.Sprint(seed)
	}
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
		"served-%": 100 * servedFrom(watchFrom, requestTimeout, requests),
		"lost":     float64(lost),
		"dials":    float64(dials),
	}, nil
}

// warmUpAndKeep has a peer take the key a few times, for its connections and scripts, and then keep it.
func warmUpAndKeep(ctx context.Context, p peer, key string) (held func() bool, release func() error, _ error) {
	keeper, ok := p.(keeper)
	if !ok {
		return nil, nil, errors.New("does not renew")
	}
	if err := takeEach(ctx, p, key, key, key); err != nil {
		return nil, nil, err
	}
	return keeper.Keep(ctx, key)
}

// takeEach has a peer take and release each key in turn.
func takeEach(ctx context.Context, p peer, keys ...string) error {
	for _, key := range keys {
		release, err := p.Acquire(ctx, key)
		if err == nil {
			err = release()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// servedFrom returns the share of the requests from a time on that had their lock within a limit.
func servedFrom(from, limit time.Duration, requests []request) float64 {
	var all, served float64
	for _, r := range requests {
		if r.at < from {
			continue
		}
		all++
		if r.acquired && r.wait < limit { // by default, go-redis reads on after a deadline
			served++
		}
	}
	return served / max(all, 1)
}
