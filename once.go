package redislock

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
)

// Once returns a value that is slow to compute, such as a cache entry. If the value is missing, one process loads it
// while the others wait, so that an expiry causes one load instead of one per caller. get looks up the value and
// reports whether it was found. load computes the value and must store it where get finds it.
//
// If get finds nothing, Once acquires the key as [LockManager.Do] does, calls get again, and calls load if the value is
// still missing. Only one caller per manager and key does this at a time; the others wait for it and then call get
// themselves. The key's queue therefore has at most one caller from each process. Both functions run on the caller's
// goroutine. Under the lock, their context is a child of ctx that also ends with the lock; [FromContext] gives the fencing
// token.
//
// The second call of get must see what the previous holder's load has stored, or the value is loaded again. So get must
// read from the master and past any cache. A go-redis cluster client with ReadOnly, RouteByLatency or RouteRandomly sends
// GET to a replica, and a client-side cache repeats the first "not found".
//
// If the callers' deadlines are shorter than a load, each load is cut short, and the value is never stored. The log then
// says so. Give such a load a time of its own, by beginning it with:
//
//	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
//	defer cancel()
//
// The one caller that loads then stays until load returns, even past its deadline or the loss of the lock.
//
//   - If load takes long, the lock is renewed for as long as it runs. Each waiter waits until its own ctx ends; to
//     limit the wait for all of them, load must limit its own time.
//   - If load does not store its result, such as "not found", each load serves only its own caller.
//   - Waiting processes read the stored value under the lock, one after another, so the times of their calls of get add up.
//   - If the loading process dies, the next process loads ttl later.
//   - If load or the preceding get fails, Once returns that error unchanged, also to this manager's callers that were
//     waiting for that call. Callers in other processes make their own attempt.
//   - If the loading caller's ctx ends, that caller gets whatever load returns. If that is an error, another caller loads.
//   - If the lock is lost before the loading caller is told of it, that caller fails, and another loads.
//   - If load panics, the lock is released, and another caller loads.
//   - If ctx holds the key itself, Once fails with [ErrReentrant]. If its session holds other locks, Once may fail with
//     [ErrDeadlock]: such a caller joins the queue in Redis after one [WithDeadlockTimeout], so that a cycle can be
//     found. These two errors are not passed on to waiting callers, even if load has returned them: those callers make
//     their own attempt.
//   - If load calls Once, pass on the context that load has received. With an outer context, a call for the same key
//     waits for itself instead of failing, unless it is made within a [LockManager.Session] and on load's goroutine.
//   - If the lock is lost while load runs, load's context ends, and the waiters try for themselves. If load still
//     succeeds, Once returns its value. Two processes may then have loaded.
//
// Arguments that Do would refuse cause [ErrInvalidArgument] before get is called. Once takes as long as get if get finds
// the value, and otherwise as long as the acquisition and load.
func Once[T any](
	ctx context.Context, m *LockManager, key string, ttl time.Duration,
	get func(context.Context) (value T, found bool, err error), load func(context.Context) (T, error),
) (T, error) {
	var none T
	_, err := m.manager.Parse(ctx, lock.CallOnce, key, ttl, nil)
	if err == nil && (get == nil || load == nil) {
		err = invalid("get or load is nil")
	}
	if err != nil {
		return none, m.failure(lock.CallOnce, key, err)
	}
	id := loadID{m, key}
	for {
		if value, found, err := get(lock.Parallel(ctx)); found || err != nil {
			return value, errs.FromFunction(err)
		}
		mine := &loading{ended: make(chan struct{})}
		other, taken := loads.LoadOrStore(id, mine)
		if taken {
			mine = nil
		}
		// If load itself has called, it would wait for its own end. It requests the lock instead, and gets ErrReentrant.
		if taken && ctx.Value(id) == nil {
			ended, err := other.(*loading).await(ctx, id)
			if err != nil {
				return none, err
			}
			if ended {
				continue
			}
		}
		return loadLocked(context.WithValue(ctx, id, true), id, mine, ttl, get, load)
	}
}

// loadLocked gets the value, or else loads it, while it holds the lock.
func loadLocked[T any](
	ctx context.Context, id loadID, mine *loading, ttl time.Duration,
	get func(context.Context) (T, bool, error), load func(context.Context) (T, error),
) (value T, err error) {
	concernsAll := false // the call has failed by itself, and not because its context has ended
	defer func() { mine.end(id, err, concernsAll) }()
	l := id.manager.start(ctx, lock.CallOnce, id.key, ttl, []LockOption{WithAutoRenew(UntilUnlock)})
	if _, err := l.acquired(); err != nil {
		concernsAll = !errs.HasEnded(ctx) && !errors.Is(err, ErrLost) // after a loss, the waiters try for themselves
		return value, err
	}
	outcome := l.lock.Run(l, func(ctx context.Context) error {
		var found bool
		if value, found, err = get(ctx); !found && err == nil {
			value, err = load(ctx)
			if err != nil && errs.HasEnded(ctx) && errors.Is(ctx.Err(), context.DeadlineExceeded) {
				l.lock.ReportLoadPastDeadline()
			}
		}
		concernsAll = err != nil && !errs.HasEnded(ctx)
		return err
	})
	if err == nil {
		return value, nil // the value exists, whatever has happened to the lock
	}
	return value, outcome
}

// loads maps each loadID that this process is about to load to its *loading.
var loads sync.Map

// A loadID identifies a load that a manager's callers wait for together. It is also a key in the context of load, so
// that a nested call does not wait for itself.
type loadID struct {
	manager *LockManager
	key     string
}

// A loading is one caller's load in progress, which other callers of the same manager wait for.
type loading struct {
	ended chan struct{}
	err   error // the error for the waiters; set before ended is closed
}

// end wakes the waiters, if l is not nil. They get err if it concerns them, and otherwise try for themselves. An error that
// is due to the locks that the loading caller holds never concerns them.
func (l *loading) end(id loadID, err error, concernsAll bool) {
	if l == nil {
		return
	}
	if concernsAll && !errors.Is(err, ErrReentrant) && !errors.Is(err, ErrDeadlock) {
		l.err = err
	}
	loads.Delete(id)
	close(l.ended)
}

// await waits for the load, and returns its error. It returns false and nil if the caller has to wait in the key's queue
// instead, because it may be waiting for itself.
func (l *loading) await(ctx context.Context, id loadID) (ended bool, err error) {
	var overdue <-chan time.Time
	if most, limited := id.manager.manager.InMemoryWaitLimit(ctx, id.key); limited {
		overdue = time.After(most)
	}
	select {
	case <-l.ended:
		return true, l.err
	case <-overdue:
		return false, nil
	case <-ctx.Done():
		return false, id.manager.failure(lock.CallOnce, id.key, errs.FromContext(ctx, nil))
	}
}
