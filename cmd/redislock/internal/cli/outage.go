//go:build unix

package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/scheduled"
)

const (
	// While Redis is away, as in a restart, run asks again after awayPause, for at most maxAway.
	awayPause = 250 * time.Millisecond
	maxAway   = 30 * time.Second

	// lookAfter is how long a wait may hear nothing before run asks whether Redis is there.
	lookAfter = 5 * time.Second

	// undoneWithin is how long a request that was given up may keep a key, once Redis answers again.
	undoneWithin = 2 * time.Second
)

// isAway reports whether a request has failed for lack of Redis. The restart guard and replicas that lag have rules of their own.
func isAway(err error) bool {
	_, paused := scheduled.Pause(err)
	return errors.Is(err, redislock.ErrUnavailable) && !paused && !scheduled.IsUnconfirmed(err)
}

// A request asks once for the key, as a claim says.
type request func(context.Context, *claim) (*redislock.Lock, error)

// An outage is the time for which run waits for Redis.
type outage struct {
	since time.Time
	limit time.Duration
	cause error // the first failure; nil before it
	warn  func(error)
}

func (o *outage) left() time.Duration { return o.limit - time.Since(o.since) }

// name tells of the first failure, if there is time left to wait.
func (o *outage) name(err error) {
	if o.cause != nil {
		return
	}
	if o.cause = err; o.left() > awayPause {
		o.warn(fmt.Errorf("waiting up to %v for Redis: %w", o.limit.Round(100*time.Millisecond), exit.ReasonOf(err)))
	}
}

// outlast calls ask, and repeats it while Redis is away. It stays within --wait. A try stays within half of its minimum hold,
// which alone shows that another machine has run the command meanwhile.
func (c *claim) outlast(ctx context.Context, warn func(error), ask request) (*redislock.Lock, error) {
	began := time.Now()
	o := &outage{since: began.Add(-c.probed), limit: maxAway, warn: warn}
	if c.try {
		o.limit = min(maxAway, c.minHold/2)
	} else if c.wait > 0 {
		o.limit = min(maxAway, c.probed+c.wait)
	}
	lock, answered, away := c.watched(ctx, o, ask)
	if !isAway(away) || ctx.Err() != nil {
		return lock, away
	}
	if answered { // so the outage has begun only now
		o.since = time.Now()
		if c.wait > 0 {
			o.limit = min(maxAway, c.wait-time.Since(began))
		}
	}
	o.name(away)
	timely := ctx
	if c.try {
		var cancel context.CancelFunc
		timely, cancel = context.WithTimeout(ctx, o.left())
		defer cancel()
	}
	for o.left() > awayPause {
		scheduled.Sleep(ctx, awayPause)
		again := c.after(time.Since(began))
		lock, _, err := again.watched(timely, o, ask)
		taken := c.try && scheduled.IsTaken(err)
		if taken { // perhaps by a request that somebody has given up, which is about to be undone
			again.try, again.wait = false, undoneWithin
			lock, err = ask(timely, again)
		}
		_, paused := scheduled.Pause(err)
		switch {
		case err == nil || ctx.Err() != nil:
			return lock, err
		case taken && (scheduled.IsTaken(err) || isAway(err) || paused):
			// If Redis has failed again, the error names no holder, and Redis may come back without the other run's minimum
			// hold. So this is the end. It is no conflict, which -E 0 would hide.
			return nil, &exit.Error{Code: exit.Unreachable, Err: fmt.Errorf(
				"%w; then the key was taken, by another run or by a request that the outage has cut off", away)}
		case timely.Err() == nil && !isAway(err):
			return nil, err
		}
	}
	return nil, away
}

// watched calls ask, and ends it once Redis has been silent for maxAway. A timeout would also end a wait behind a holder,
// so other requests find out whether Redis is there. A try needs none, as it ends by itself.
func (c *claim) watched(ctx context.Context, o *outage, ask request) (lock *redislock.Lock, answered bool, err error) {
	if c.try {
		lock, err = ask(ctx, c)
		return lock, false, err
	}
	asking, stop := context.WithCancel(ctx)
	result := make(chan bool)
	go func() {
		answered := o.awaitAnswer(asking, c.look)
		if !answered {
			stop()
		}
		result <- answered
	}()
	lock, err = ask(asking, c)
	gaveUp := err != nil && asking.Err() != nil && ctx.Err() == nil
	stop()
	if answered = <-result; gaveUp {
		err = &exit.Error{Code: exit.Unreachable, Err: fmt.Errorf("gave up waiting for Redis after %v: %w", maxAway, exit.ReasonOf(o.cause))}
	}
	return lock, answered, err
}

// awaitAnswer reports whether Redis answers before ctx ends, and before the outage has lasted for maxAway. Any reply
// counts, such as that of a server which is loading its data.
func (o *outage) awaitAnswer(ctx context.Context, look func(context.Context) error) bool {
	isSilence := func(err error) bool { return err != nil && (ctx.Err() != nil || isAway(err)) && !connect.IsAnswer(err) }
	if o.cause == nil {
		if scheduled.Sleep(ctx, lookAfter); ctx.Err() != nil {
			return false
		}
		err := look(ctx)
		if !isSilence(err) || ctx.Err() != nil {
			return !isSilence(err)
		}
		o.name(err)
	}
	ctx, cancel := context.WithDeadline(ctx, o.since.Add(maxAway))
	defer cancel()
	for isSilence(look(ctx)) {
		if ctx.Err() != nil {
			return false
		}
		scheduled.Sleep(ctx, awayPause)
	}
	return true
}
