package redislock

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// LockAll starts to acquire several keys together and returns at once. [Lock.Wait] returns the outcome: the caller holds
// either all keys or none. The [Lock] represents the whole set. It is lost as soon as one of its keys is lost, and
// [Lock.Unlock] releases them all.
//
// Free keys take one round trip for every 1,000. LockAll waits for taken keys one after another, in the order
// of their names in Redis, while it keeps and renews the keys that sort earlier. Calls to LockAll therefore never
// deadlock with each other, in whatever order they list their keys. A caller that already holds another lock when it
// calls [LockManager.Lock] or LockAll can still deadlock. If many calls want overlapping sets of keys, see [WithYield].
//
// A key that is listed twice counts once. ttl and the options work as for Lock and apply to all keys together: the lease
// and the maxHold of [WithAutoRenew] begin when the last key is acquired. Of more than 1,000 keys, some have begun their
// leases a few round trips before the last: [Lock.ValidUntil] is the end of the earliest.
//
// [WithValue], [WithMinHold], [WithLinger], [WithReentry] and [WithSteal] are refused with [ErrInvalidArgument], as is a
// call without keys or with more than 100,000.
//
// LockAll first tries all keys as [LockManager.TryLock] does, and then waits as Lock does. So if Redis refuses to serve
// it, as a replica does, it fails up to 5 s later than Lock would.
//
// After ctx ends, Wait blocks for up to 100 ms more, until Redis confirms the release of the keys acquired so far.
// Keys whose requests were still in flight are released in the background.
func (m *LockManager) LockAll(ctx context.Context, keys []string, ttl time.Duration, opts ...LockOption) *Lock {
	return m.startAll(ctx, lock.CallLockAll, keys, ttl, opts)
}

func (m *LockManager) startAll(ctx context.Context, call string, keys []string, ttl time.Duration, opts []LockOption) *Lock {
	l := new(Lock)
	m.manager.StartAll(ctx, &l.lock, call, keys, ttl, opts)
	return l
}

// TryLockAll acquires all keys now or none, and joins no queue. If one of them is taken or has waiters, it releases the
// others and fails with [ErrNotAcquired]; the [Error] names that key. Two calls that overlap may both fail. It waits only
// for Redis's answers, each for as long as [LockManager.TryLock] does, and after a failure up to 100 ms for the releases.
// The keys, the options and the returned lock are as for [LockManager.LockAll], but [WithWaitTimeout] is refused.
func (m *LockManager) TryLockAll(ctx context.Context, keys []string, ttl time.Duration, opts ...LockOption) (*Lock, error) {
	return m.startAll(ctx, lock.CallTryLockAll, keys, ttl, opts).acquired()
}

// DoAll is [LockManager.Do] for several keys, which it acquires and releases together, as [LockManager.LockAll] does.
// The context that fn gets ends as soon as one of them is lost.
func (m *LockManager) DoAll(ctx context.Context, keys []string, ttl time.Duration, fn func(ctx context.Context) error, opts ...LockOption) error {
	if fn == nil {
		return newError(lock.CallDoAll, "", invalid("function is nil"))
	}
	l, err := m.startAll(ctx, lock.CallDoAll, keys, ttl, opts).acquired()
	if err != nil {
		return err
	}
	return l.lock.Run(l, fn)
}

// WithYield makes a call for several keys release its earlier keys when it must wait for another, and try them again at its
// turn. It does so at most three times, and then keeps them as other calls do, so it cannot starve.
//
// Use it if many calls want overlapping sets of keys, such as transfers or carts, and wait for keys that other waiters only
// keep. Do not use it if a call's keys are always busy and its wait is short, or if the work takes only a few round trips:
// each yield costs the call its turn, and more requests.
//
// Calls with and without the option can share keys, and never deadlock with each other. The option has no effect on a call for
// more than 64 keys, or on [LockManager.TryLockAll]. Calls for a single key refuse it. Default: a waiter keeps its earlier keys.
func WithYield() LockOption {
	return func(o *lock.LockOptions) error {
		o.Yield = true
		return nil
	}
}

// Tokens returns the fencing token for each of the lock's keys, indexed by the key in Redis, prefix included. It
// corresponds to [Lock.Key] and [Lock.Token] for a lock on one key. It returns nil before the acquisition.
func (l *Lock) Tokens() map[string]int64 { return l.in().Tokens() }
