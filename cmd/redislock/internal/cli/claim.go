//go:build unix

package cli

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/scheduled"
)

// This file takes the key for run, and repeats requests that the restart guard or replicas have refused.

// lagPause is the time after which replicas have caught up, or min-replicas-max-lag 2 makes their master refuse writes.
// A try before then could take the key and be refused its release, which would block the job for the whole minimum hold.
const lagPause = 4 * time.Second

// pauseStep is how often a wait asks a quorum that is in the restart guard's pause. The refusal tells the time of only
// one node, and the others may form a majority sooner.
const pauseStep = time.Second

// A claim says how run takes its key.
type claim struct {
	try, shared   bool
	permits       int64 // the semaphore's limit; 0 for a lock
	wait, minHold time.Duration
	conflict      int // the exit code if the key is taken

	probed time.Duration               // how long the probe has delayed the first request
	look   func(context.Context) error // fails unless Redis has queued the call, or answers another request
}

// after returns the claim for a later request, with what is left of --wait.
func (c claim) after(waited time.Duration) *claim {
	if c.wait > 0 {
		c.wait = max(c.wait-waited, time.Millisecond)
	}
	return &c
}

// acquire takes the key. Even a try waits out a pause of the restart guard, because no other machine runs the command either.
func (c *claim) acquire(ctx context.Context, m *redislock.LockManager, j *keyedJob, warn func(error), opts []redislock.LockOption) (*redislock.Lock, error) {
	ask := func(ctx context.Context, c *claim) (*redislock.Lock, error) { return c.ask(ctx, m, j, opts) }
	if !c.try {
		return c.await(ctx, warn, ask)
	}
	for {
		began := time.Now()
		lock, err := c.outlast(ctx, warn, ask)
		if err == nil {
			return lock, nil
		}
		// Another machine may run the command before a second try. Only its minimum hold shows that, so it must still last.
		if deadline := began.Add(c.minHold / 2); scheduled.IsUnconfirmed(err) && time.Until(deadline) > lagPause {
			return c.askAfterLag(ctx, m, j, opts, deadline, err)
		}
		if err := scheduled.AwaitPause(ctx, m, err); err != nil {
			return nil, err
		}
	}
}

// await waits for the key, within --wait. Outside a quorum, one request lasts through the restart guard's pause. A quorum
// refuses the request, which is then repeated.
func (c *claim) await(ctx context.Context, warn func(error), ask request) (*redislock.Lock, error) {
	var refusal error
	for began := time.Now(); ; {
		lock, err := c.after(time.Since(began)).outlast(ctx, warn, ask)
		pause, paused := scheduled.Pause(err)
		left := c.wait - time.Since(began)
		switch {
		case !paused || ctx.Err() != nil:
			return lock, err
		case c.wait > 0 && left <= 0:
			return nil, cmp.Or(refusal, err) // the last request's error would give only the rest of --wait
		case refusal == nil:
			warn(fmt.Errorf("waiting for the restart guard: %w", exit.ReasonOf(err)))
		}
		if refusal = err; c.wait > 0 {
			pause = min(pause, left)
		}
		scheduled.Sleep(ctx, min(pause, pauseStep))
	}
}

// askAfterLag repeats an unconfirmed try once, because the other machines may have left the command to this one.
func (c *claim) askAfterLag(ctx context.Context, m *redislock.LockManager, j *keyedJob, opts []redislock.LockOption,
	deadline time.Time, unconfirmed error) (*redislock.Lock, error) {
	timely, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	scheduled.Sleep(timely, lagPause)
	lock, err := c.ask(timely, m, j, opts)
	if err != nil && ctx.Err() == nil {
		// Even a taken key is no conflict, which -E 0 would hide: Redis may have refused the first try's release.
		return nil, unconfirmed
	}
	return lock, err
}

func (c *claim) ask(ctx context.Context, m *redislock.LockManager, j *keyedJob, opts []redislock.LockOption) (*redislock.Lock, error) {
	if c.wait > 0 {
		opts = append(opts, redislock.WithWaitTimeout(c.wait))
	}
	switch {
	case c.permits > 0 && c.try:
		return m.Semaphore(j.key, c.permits).TryAcquire(ctx, 1, j.TTL, opts...)
	case c.permits > 0:
		return m.Semaphore(j.key, c.permits).Acquire(ctx, 1, j.TTL, opts...)
	case c.shared && c.try:
		return m.TryRLock(ctx, j.key, j.TTL, opts...)
	case c.shared:
		lock := m.RLock(ctx, j.key, j.TTL, opts...)
		err := lock.Wait().Err
		if err != nil {
			_ = lock.Unlock() // it may have been granted, and lost
		}
		return lock, err
	case c.try:
		return m.TryLock(ctx, j.key, j.TTL, opts...)
	}
	return m.Acquire(ctx, j.key, j.TTL, opts...)
}
