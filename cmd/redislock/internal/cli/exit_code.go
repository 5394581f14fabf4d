//go:build unix

package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/scheduled"
	"github.com/redislock/redislock/cmd/redislock/internal/supervise"
)

// This file gives run its exit code, from the errors of the acquisition and the release.

// releaseWithin is how long the release may take. Only the next holder waits for it, and the lease expires anyway.
const releaseWithin = 5 * time.Second

// notAcquired tells a key that is taken from an outage, from a vote of a quorum that nobody has won, from a lack of replicas,
// and from a lock that was lost before the command could start. Only the first is a conflict, which -E 0 and --quiet may hide.
func (c *claim) notAcquired(ctx context.Context, m *redislock.LockManager, key string, replicas connect.Replication, err error) error {
	if _, own := errors.AsType[*exit.Error](err); own {
		return err
	}
	held, taken := errors.AsType[*redislock.HeldError](err)
	if _, paused := scheduled.Pause(err); paused { // a quorum's refusal does not match ErrNotAcquired
		return &exit.Error{Code: exit.NotAcquired, Err: err}
	}
	if !errors.Is(err, redislock.ErrNotAcquired) || errors.Is(err, redislock.ErrLost) {
		return err
	}
	if err := unconfirmed(replicas, err); err != nil {
		return err
	}
	switch {
	case errors.Is(err, redislock.ErrUnavailable):
		return &exit.Error{Code: exit.Unreachable, Err: err}
	case !taken:
		return err
	case len(held.Info.Holders) == 0: // only for the message
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if info, _ := m.Inspect(ctx, key); info.FreeIn > 0 {
			err = fmt.Errorf("%w; it is %s", err, nobody(info))
		}
	}
	return &exit.Error{Code: c.conflict, Err: err, Usual: true}
}

// release releases the lock after the command has ended with the given outcome, and returns the combined result.
func release(lock *redislock.Lock, outcome error, a *app) error {
	over, limit := errors.Is(outcome, supervise.ErrTermOver), releaseWithin
	if over && !errors.Is(outcome, redislock.ErrBroken) { // after a break, the release ends the grace period
		limit = 100 * time.Millisecond // the lease is about to expire anyway
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	switch err := lock.Release(ctx); {
	case over:
		return &exit.Error{Code: exit.Lost, Err: outcome}
	case errors.Is(err, redislock.ErrLost):
		err = fmt.Errorf("the command exited by itself, but somebody else may have had the lock meanwhile: %w", exit.ReasonOf(err))
		if e, ok := errors.AsType[*exit.Error](outcome); ok {
			err = errors.Join(err, e.Err) // what became of its processes
		}
		return &exit.Error{Code: exit.Lost, Err: err}
	case err != nil:
		a.Warn(fmt.Errorf("the lock was not released, so others wait until its lease ends: %w", exit.ReasonOf(err)))
	}
	return outcome
}

// unconfirmed returns the failure of a call that ended with ErrNotAcquired although it saw no other holder, or else nil.
// While a call waits for replicas it has the key, so a wait that ends just then may find itself as the holder.
func unconfirmed(r connect.Replication, err error) error {
	held, taken := errors.AsType[*redislock.HeldError](err)
	if !r.On() || taken && !slices.ContainsFunc(held.Info.Holders, isThisProcess) {
		return nil
	}
	if taken {
		err = errors.New("its turn had come, but --wait ended before the replicas answered")
	}
	return &exit.Error{Code: exit.Unreachable, Err: fmt.Errorf("the lock was not confirmed as --replicas %d requires: %w", r.N, exit.ReasonOf(err))}
}

// isThisProcess recognizes this process before it has written its note. A holder that has written one is another,
// even with the same host and process ID, as in the containers of a pod.
func isThisProcess(p redislock.Party) bool {
	host, _ := os.Hostname()
	return p.PID == os.Getpid() && p.Host == host && p.Note["run"] == ""
}
