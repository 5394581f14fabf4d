package main

import (
	"context"
	"errors"
	"log/slog"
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

	finishTime = 20 * time.Second           // after a stop, batches have so long until they are cancelled
	stopTime   = finishTime + 5*time.Second // for the manager's Shutdown, which also waits for cancelled batches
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

// run serves the tenants until stop ends, or until an error that no retry can cure. Batches that have begun go on after
// run has returned. Call the manager's Shutdown next, which waits for them.
func (w *worker) run(stop context.Context, tenants []string) error {
	stop, stopAll := context.WithCancel(stop)
	defer stopAll()
	work, cancelWork := context.WithCancel(context.WithoutCancel(stop)) // batches outlive the signal
	defer time.AfterFunc(finishTime, cancelWork)
	ended := make(chan error, len(tenants))
	for _, tenant := range tenants {
		go func() { ended <- w.serve(stop, work, tenant) }()
	}
	select {
	case <-stop.Done():
		return nil
	case err := <-ended:
		return err
	}
}

// serve takes turns at a tenant, whenever no other instance has it. It polls with TryDo instead of queueing with Do: it
// has to look for new records from time to time anyway, and a tenant's holder already does what a waiter would do.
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
		switch guard, paused := errors.AsType[*redislock.PauseError](err); {
		case err == nil: // the turn is over, or another instance has the tenant
		case paused: // Redis has restarted, which the manager logs
			pause = max(pause, guard.RetryAfter())
		case errors.Is(err, redislock.ErrUnavailable):
			w.log.Warn("Redis is unavailable", "tenant", tenant, "err", err)
			pause = 5 * time.Second
		case errors.Is(err, redislock.ErrClosed): // by Shutdown
			return err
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
	return exported, err
}

// onCursor runs a script on the tenant's cursor, or fails with fence.ErrStale if a later holder has run one. Reads are
// fenced too: from a successor's read on, a holder that was paused beyond its lease cannot move the cursor.
func (w *worker) onCursor(ctx context.Context, script string, args ...any) (any, error) {
	lock := fence.LockOf(ctx) // the tenant's lock: a permit's token cannot fence
	return fence.Eval(ctx, w.data, lock.Key(), lock.Token(), script, []string{"{" + lock.Key() + "}:cursor"}, args...)
}
