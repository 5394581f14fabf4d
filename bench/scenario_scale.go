package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// fleets are the numbers of managers at which scale is measured. All their connections are descriptors of one process,
// and a manager on a cluster has connections to each master, the more after a stall.
var fleets = map[topology][]int{single: {100, 1000}, cluster: {100, 300}}

// fleetsOf returns those of a run.
func fleetsOf(on topology, quick bool) []int {
	if quick {
		return fleets[on][:1]
	}
	return fleets[on]
}

// ratePerManager is how many locks each of them takes in a second: too few to share a pipeline.
const ratePerManager = 5

// scaleSpans is how many times as long as others they are measured.
const scaleSpans = 2 * serviceSpans

// scaleName returns the name of the scenario with so many managers.
func scaleName(on topology, managers int) string {
	if on == cluster {
		return fmt.Sprintf("cluster/%d-managers", managers)
	}
	return fmt.Sprint("managers/", managers)
}

// scale has many managers take a few locks each, every tenth on a key that they share with others. They have all the
// connections that a manager has after some time in a service.
func scale(on topology, managers int) scenario {
	rate := float64(ratePerManager * managers)
	l := load{rate: rate, hotRate: rate / 10, hotKeys: max(1, managers/10), hold: 2 * time.Millisecond}
	return scenario{
		name: scaleName(on, managers), on: on, rounds: 1, limit: 2 * time.Minute, last: managers > fleets[on][0],
		use:   use{processes: managers, ttl: ttl, arriving: true},
		takes: builds,
		measure: func(ctx context.Context, b *bench, _ contender, peers []peer) (figures, error) {
			empty, err := b.site.spent()
			if err != nil {
				return nil, err
			}
			if err := b.connect(ctx, peers); err != nil {
				return nil, err
			}
			f, err := b.endure(ctx, l, peers, scaleSpans*b.span)
			if err != nil {
				return nil, err
			}
			full, err := b.site.spent()
			if err != nil {
				return nil, err
			}
			connections := full.connections - empty.connections
			f["connections/manager"] = connections / float64(managers)
			f["server-B/connection"] = (full.memory - empty.memory) / connections
			return f, nil
		},
	}
}

// connect has each peer hold a key of each server for long, while the next peer waits for it.
func (b *bench) connect(ctx context.Context, peers []peer) error {
	const long = 50 * time.Millisecond
	return inParallel(len(peers), func(i int) error {
		for on := range b.site.servers {
			key, err := b.site.keyOn(ctx, on, fmt.Sprint("long", i, "-"))
			if err != nil {
				return err
			}
			release, err := peers[i].Acquire(ctx, key)
			if err != nil {
				return err
			}
			released := make(chan error, 1)
			time.AfterFunc(long, func() { released <- release() })
			next, err := peers[(i+1)%len(peers)].Acquire(ctx, key)
			if err != nil {
				return err
			}
			if err := errors.Join(<-released, next()); err != nil {
				return err
			}
		}
		return nil
	})
}

// keyOn returns a key with the prefix that a certain server has.
func (s *site) keyOn(ctx context.Context, server int, prefix string) (string, error) {
	for i := 0; ; i++ {
		key := fmt.Sprint(prefix, i)
		if on, err := s.serves(ctx, key); err != nil || on == server {
			return key, err
		}
	}
}
