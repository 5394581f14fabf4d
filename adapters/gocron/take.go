package gocronlock

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/redislock/redislock"
)

const (
	// lease is how long a lock outlives the process that holds it.
	lease = 15 * time.Second

	// minQuorumLease is the shortest lease that a quorum accepts.
	minQuorumLease = 5 * time.Millisecond
	// undone is how long a request that was given up may keep a key, once Redis answers again.
	undone = 2 * time.Second
)

// check returns an error if the manager refuses every lock with this key and TTL. It does not contact Redis.
func check(locks *redislock.LockManager, key string, ttl time.Duration) error {
	ended, cancel := context.WithCancel(context.Background())
	cancel() // so that the call only checks its arguments
	if err := locks.Lock(ended, key, ttl).Wait().Err; errors.Is(err, redislock.ErrInvalidArgument) {
		return err
	}
	return nil
}

// take acquires a job's lock for one run. It fails if another instance holds the lock, or acquired it less than minHold
// ago.
//
// A mark under a separate key records the recent start. It is not released with the lock.
func take(ctx context.Context, locks *redislock.LockManager, name string, minHold time.Duration) (*redislock.Lock, error) {
	mark, err := try(ctx, locks, name+":started", max(minHold, minQuorumLease))
	if err != nil {
		return nil, err
	}
	lock, err := try(ctx, locks, name, lease, redislock.WithAutoRenew(redislock.UntilUnlock))
	if err != nil {
		_ = mark.Unlock() // if this fails, the lease ends soon anyway
		return nil, err
	}
	leave(mark, minHold)
	return lock, nil
}

// try is TryLock, repeated while Redis is silent, until ctx ends. If it then finds the key taken, the holder may be a
// request that somebody has given up. So it waits briefly, and else returns the timeout.
func try(
	ctx context.Context, locks *redislock.LockManager, key string, ttl time.Duration, opts ...redislock.LockOption,
) (*redislock.Lock, error) {
	lock, first := locks.TryLock(ctx, key, ttl, opts...)
	for err := first; isTimeout(err) && ctx.Err() == nil; {
		if lock, err = locks.TryLock(ctx, key, ttl, opts...); errors.As(err, new(*redislock.HeldError)) {
			lock, err = locks.Acquire(ctx, key, ttl, append(opts, redislock.WithWaitTimeout(undone))...)
		}
		if err == nil {
			return lock, nil
		}
	}
	return lock, first
}

// isTimeout reports whether the call or the client has given up waiting for Redis.
func isTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// leave lets a mark stay in Redis for its lease, d, without the manager's Shutdown waiting for it. A quorum cannot do
// that. There the mark is released after d, and its lease is renewed once so that the manager does not report a loss.
func leave(mark *redislock.Lock, d time.Duration) {
	if err := mark.Detach(); errors.Is(err, redislock.ErrInvalidArgument) {
		time.AfterFunc(d, func() { _ = mark.Unlock() })
		time.AfterFunc(d/4, func() {
			_ = mark.Extend(context.Background(), d) // if this fails, the mark still lasts for d
		})
	}
}
