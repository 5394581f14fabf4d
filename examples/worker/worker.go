package main

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
)

const (
	ttl            = 10 * time.Second // how long a crashed instance keeps its tenants and permits
	maxHold        = 10 * time.Minute // renewal ends then, so that a stuck instance does not keep them for ever
	batchesPerTurn = 10               // few enough to fit into maxHold, with their waits for a permit
	exportsAtOnce  = 2                // across all tenants and instances
)

// A worker exports the records of each tenant in order. Any number of instances may run.
type worker struct {
	locks *redislock.LockManager
	data  redis.Scripter // has each tenant's cursor: the number of its last exported record
	log   *slog.Logger

	// export sends the batch that follows a cursor, and returns the new cursor: the same if there is nothing to send.
	// It must return an error when ctx ends. After a failure, it may be given the same cursor again.
	export func(ctx context.Context, tenant string, cursor int64) (int64, error)
}

// run serves the tenants until stop ends, or until an error that no retry can cure. Then it shuts the manager down.
func (w *worker) run(stop context.Context, tenants []string) (err error) {
	stop, stopAll := context.WithCancel(stop)
	defer stopAll()
	work, cancelWork := context.WithCancel(context.WithoutCancel(stop)) // batches outlive the signal
	defer cancelWork()
	failed := make(chan error, len(tenants))
	var running sync.WaitGroup
	for _, tenant := range tenants {
		running.Go(func() {
			if err := w.serve(stop, work, tenant); err != nil {
				failed <- err
			}
		})
	}
	select {
	case <-stop.Done():
	case err = <-failed:
		stopAll()
	}

	// 1. Let the batches finish, and 2. cancel those that take too long. This comes before Shutdown, which refuses all
	// new calls: also that of a holder for its permit.
	w.log.Info("stopping")
	go func() { running.Wait(); cancelWork() }()
	select {
	case <-work.Done():
	case <-time.After(20 * time.Second):
		cancelWork()
	}

	// 3. Wait for the releases. A cancelled batch keeps its lock, renewed, until it has returned.
	release, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return errors.Join(err, w.locks.Shutdown(release))
}

// serve takes turns at a tenant, whenever no other instance has it.
func (w *worker) serve(stop, work context.Context, tenant string) error {
	for stop.Err() == nil {
		ran, err := w.locks.TryDo(work, "tenant:"+tenant, ttl, func(ctx context.Context) error { // ctx ends if the lock is lost
			for i := 0; i < batchesPerTurn && stop.Err() == nil; i++ {
				if exported, err := w.batch(stop, ctx, tenant); err != nil || !exported {
					return err
				}
			}
			return nil
		}, redislock.WithAutoRenew(maxHold))

		pause := time.Second
		switch {
		case done(err) == nil: // the turn is over, or another instance has the tenant
		case errors.Is(err, redislock.ErrUnavailable):
			w.log.Warn("Redis is unavailable", "tenant", tenant, "err", err)
			pause = 5 * time.Second
		case ran, errors.Is(err, redislock.ErrNotAcquired):
			// Also after ErrLost and fence.ErrStale: the next turn has a new token, and reads the cursor again.
			w.log.Warn("turn failed", "tenant", tenant, "err", err)
		default: // such as a wrong password
			return err
		}
		select {
		case <-time.After(pause):
		case <-stop.Done():
		}
	}
	return nil
}

// batch exports one batch under a permit, if there is one to export. ctx belongs to the tenant's lock.
func (w *worker) batch(stop, ctx context.Context, tenant string) (exported bool, err error) {
	err = w.locks.Semaphore("exports", exportsAtOnce).Do(ctx, 1, ttl, func(ctx context.Context) error {
		if stop.Err() != nil { // the signal came during the wait for the permit
			return nil
		}
		from, err := w.onCursor(ctx, `return tonumber(redis.call('GET', KEYS[1]) or 0)`)
		if err != nil {
			return err
		}
		to, err := w.export(ctx, tenant, from.(int64))
		if err != nil || to == from.(int64) {
			return err
		}
		if _, err := w.onCursor(ctx, `return redis.call('SET', KEYS[1], ARGV[1])`, to); err != nil {
			return err
		}
		exported = true
		w.log.Info("exported", "tenant", tenant, "cursor", to)
		return nil
	}, redislock.WithAutoRenew(maxHold))
	return exported, done(err)
}

// onCursor runs a script on the tenant's cursor, or fails with fence.ErrStale if a later holder has run one. Reads are
// fenced too: from a successor's read on, a holder that was paused beyond its lease cannot move the cursor.
func (w *worker) onCursor(ctx context.Context, script string, args ...any) (any, error) {
	lock := fence.LockOf(ctx) // the tenant's lock: a permit's token cannot fence
	return fence.Eval(ctx, w.data, lock.Key(), lock.Token(), script, []string{"{" + lock.Key() + "}:cursor"}, args...)
}

// done drops the error of work that has succeeded although its release has failed. The lock ends with its lease.
func done(err error) error {
	if errors.Is(err, redislock.ErrNotReleased) {
		return nil
	}
	return err
}
