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

const whyPolling = "Waiters poll every 5 ms. Longer intervals give more locks a second, but only because the last holder takes the key again. " +
	"In a service and for transfers they poll every 1 ms, which gives the shortest waits. " +
	"In `parked`, `crowd` and `overload/shared` they poll every 100 ms, as fast polling would saturate the server. " +
	"In the last two, redsync keeps its default delay instead. " +
	"The pool has 20, 64 or 256 connections, depending on the scenario."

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
