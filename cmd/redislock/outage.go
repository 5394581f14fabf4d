//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/scheduled"
)

const (
	// While Redis is away, as in a restart, run asks again after awayPause, for at most maxAway.
	awayPause = 250 * time.Millisecond
	maxAway   = 30 * time.Second

	// undoneWithin is how long a request that was given up may keep a key, once Redis answers again.
	undoneWithin = 2 * time.Second
)

// isAway reports whether a request has failed for lack of Redis. The restart guard and replicas that lag have rules of their own.
func isAway(err error) bool {
	_, paused := scheduled.Pause(err)
	return errors.Is(err, redislock.ErrUnavailable) && !paused && !scheduled.IsUnconfirmed(err)
}

// outlast calls ask, and repeats it while Redis is away. It stays within --wait. A try stays within half of its minimum hold,
// which alone shows that another machine has run the command meanwhile.
func (c *claim) outlast(ctx context.Context, warn func(error), ask func(context.Context, *claim) (*redislock.Lock, error)) (*redislock.Lock, error) {
	began := time.Now()
	lock, away := ask(ctx, c)
	if !isAway(away) || ctx.Err() != nil {
		return lock, away
	}
	timely, left := ctx, maxAway
	if c.try {
		left = min(left, c.minHold/2-c.probed-time.Since(began))
		var cancel context.CancelFunc
		timely, cancel = context.WithTimeout(ctx, left)
		defer cancel()
	} else if c.wait > 0 {
		left = min(left, c.wait-time.Since(began))
	}
	end := time.Now().Add(left)
	if left > awayPause {
		warn(fmt.Errorf("waiting up to %v for Redis: %w", left.Round(100*time.Millisecond), reasonOf(away)))
	}
	for time.Until(end) > awayPause {
		scheduled.Sleep(ctx, awayPause)
		again := *c
		if c.wait > 0 {
			again.wait = max(c.wait-time.Since(began), time.Millisecond)
		}
		lock, err := ask(timely, &again)
		if c.try && scheduled.IsTaken(err) { // perhaps by a request that somebody has given up, which is about to be undone
			again.try, again.wait = false, undoneWithin
			lock, err = ask(timely, &again)
		}
		switch {
		case err == nil || ctx.Err() != nil:
			return lock, err
		case c.try && scheduled.IsTaken(err): // no conflict, which -E 0 would hide
			return nil, &exit{code: codeUnreachable, err: fmt.Errorf(
				"%w; then the key was taken, by another run or by a request that the outage has cut off", away)}
		case timely.Err() == nil && !isAway(err):
			return nil, err
		}
	}
	return nil, away
}
