package main

import (
	"context"
	"time"
)

// What those have in common that wait by trying again, through go-redis.

// pollingCandidates are the settings that were tried.
var pollingCandidates = []settings{
	{pool: 20, poll: 1 * time.Millisecond}, {pool: 20, poll: 2 * time.Millisecond}, {pool: 20, poll: 5 * time.Millisecond},
	{pool: 64, poll: 1 * time.Millisecond}, {pool: 64, poll: 2 * time.Millisecond},
	{pool: 64, poll: 5 * time.Millisecond}, {pool: 256, poll: 5 * time.Millisecond},
}

const whyPolling = "Pools of 20, 64 and 256 connections and intervals of 1, 2 and 5 ms were tried for every shape. " +
	"Longer intervals give more locks a second, but only because the last holder takes the key again before the others try; " +
	"in a service the shortest interval gives the shortest waits. " +
	"Parked waiters poll more slowly, as they would saturate the machine at 5 ms."

// bestPolling returns the best settings found.
func bestPolling(u use) settings {
	switch {
	case u.parked, u.crowded:
		return settings{poll: 100 * time.Millisecond}
	case u.arriving:
		return settings{pool: 64, poll: time.Millisecond}
	case u.far && u.callers > 64 && !u.contended():
		return settings{pool: 256, poll: 5 * time.Millisecond}
	case u.contended(), u.far:
		return settings{pool: 64, poll: 5 * time.Millisecond}
	}
	return settings{pool: 20, poll: 5 * time.Millisecond} // go-redis' default pool, on two cores
}

// retry tries until it succeeds, fails, or ctx ends.
func (s settings) retry(ctx context.Context, try func() (bool, error)) error {
	for {
		if ok, err := try(); ok || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(s.poll):
		}
	}
}
