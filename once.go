package redislock

import (
	"context"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/lock"
)

// Once gets a value that is slow to make, such as an entry of a cache, and has one process
// make it if it is not there, while the others wait: when it expires, whatever makes it is
// asked once and not by everybody. get looks for the value, and tells whether it is there.
// load makes it, and has to put it where get finds it.
//
// If get finds nothing, Once acquires the key, as Do does, looks once more, and calls load if
// there is nothing still. Of a manager's callers of one key only one at a time goes that far;
// the others wait for it, and get the value by themselves. So the key's line has no more than
// one caller of each process. Both functions are called with ctx, or with a context that is
// made from it and ends with the lock: FromContext has the fencing token there.
//
//   - load takes long: the lock is renewed for as long as it runs. Who waits does so until
//     his own ctx ends; to bound it for all, load has to bound itself.
//   - The process of load dies: ttl later the next one loads.
//   - load, or get before it, fails: Once returns that error as it is, also to those callers of this
//     manager who were waiting for that very call. Those of other processes try for themselves.
//   - The ctx of the caller who loads ends: he gets what load makes of that, and one of the others
//     loads.
//   - The lock is lost while load runs: its context ends. What it returns without an error all the
//     same is returned. Then two processes may have loaded.
//
// What Do would refuse is refused before get is called: ErrInvalidArgument. Once takes as
// long as get takes, if that finds the value, and else as long as the lock and load do.
func Once[T any](
	ctx context.Context, m *LockManager, key string, ttl time.Duration,
	get func(context.Context) (value T, found bool, err error), load func(context.Context) (T, error),
) (T, error) {
	var none T
	_, err := m.manager.Parse(ctx, lock.CallOnce, key, ttl, nil)
	if err == nil && (get == nil || load == nil) {
		err = invalid("a function is nil")
	}
	if err != nil {
		return none, m.failure(lock.CallOnce, key, err)
	}
	id := loadID{m, key}
	for {
		if value, found, err := get(ctx); found || err != nil {
			return value, err
		}
		mine := &loading{ended: make(chan struct{})}
		if other, taken := loads.LoadOrStore(id, mine); taken && ctx.Value(id) == nil {
			select {
			case <-other.(*loading).ended:
				if err := other.(*loading).err; err != nil {
					return none, err
				}
				continue
			case <-ctx.Done():
				return none, m.failure(lock.CallOnce, key, fault.OfContext(ctx, nil))
			}
		} else if taken {
			mine = nil // this is a call by load itself, which Do refuses
		}
		return loadLocked(context.WithValue(ctx, id, true), id, mine, ttl, get, load)
	}
}

// loadLocked gets the value, or else loads it, while it holds the lock.
func loadLocked[T any](
	ctx context.Context, id loadID, mine *loading, ttl time.Duration,
	get func(context.Context) (T, bool, error), load func(context.Context) (T, error),
) (value T, err error) {
	if mine != nil {
		defer func() {
			if ctx.Err() == nil { // else it is the end of this call, and says nothing to others
				mine.err = err
			}
			loads.Delete(id)
			close(mine.ended)
		}()
	}
	l := id.manager.start(ctx, lock.CallOnce, id.key, ttl, []LockOption{WithAutoRenew(UntilUnlock)})
	if _, err := l.acquired(); err != nil {
		return value, err
	}
	held := l.lock.Run(l, func(ctx context.Context) error {
		var found bool
		if value, found, err = get(ctx); !found && err == nil {
			value, err = load(ctx)
		}
		return err
	})
	if err == nil {
		return value, nil // which is there, whatever has become of the lock
	}
	return value, held
}

// loads has what this process is about to load: a *loading for each loadID.
var loads sync.Map

// A loadID names what a manager's callers wait for together. The context of load has it as a
// key, so that a call from there does not wait for itself.
type loadID struct {
	manager *LockManager
	key     string
}

// loading is what one caller does while others of the same manager wait.
type loading struct {
	ended chan struct{}
	err   error // for them; set before ended is closed
}
