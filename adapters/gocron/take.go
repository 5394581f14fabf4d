package gocronlock

import (
	"context"
	"time"

	"github.com/redislock/redislock"
)

// lease is how long a lock outlives the process that holds it.
const lease = 15 * time.Second

// take acquires a job's lock for one run. It fails if another instance holds the lock, or acquired it less than minHold
// ago.
//
// A mark under a separate key records the recent start. The mark is not released with the lock, and its lease is so
// short that it does not matter whether this process lives to release it.
func take(ctx context.Context, locks *redislock.LockManager, name string, minHold time.Duration) (*redislock.Lock, error) {
	mark, err := locks.TryLock(ctx, name+":started", minHold+minHold/4)
	if err != nil {
		return nil, err
	}
	lock, err := locks.TryLock(ctx, name, lease, redislock.WithAutoRenew(redislock.UntilUnlock))
	if err != nil {
		_ = mark.Unlock() // if this fails, the lease ends soon anyway
		return nil, err
	}
	time.AfterFunc(minHold, func() { _ = mark.Unlock() })
	return lock, nil
}
