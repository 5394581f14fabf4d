package redislock

import (
	"context"
	"time"
)

// This file covers passing a lock to another process.

// Handle returns a string with which another process can take over the lock: see [LockManager.Resume]. The handle stays
// the same while the lock is held, and after [Lock.Detach]. It is empty if the lock is not held or is changing its mode.
// It is also empty for quorum locks, locks on several keys, read locks, permits, and locks that use [WithValue], since
// another lock may have the same owner value. Handle returns at once.
//
// The handle is a secret: anyone who has it and has access to Redis can take over the lock. It is a plain string, and
// nothing keeps it out of logs. It contains only letters, digits, "-", "_" and ".".
func (l *Lock) Handle() string { return l.in().Handle() }

// Detach lets go of a lock without releasing it. Renewal stops, and the key stays taken until its lease ends or another
// process resumes the lock with its [Lock.Handle]. In this process the lock counts as released: [Lock.Done] is closed,
// [Lock.Err] returns [ErrReleased], and [Lock.Unlock] does nothing but return [ErrNotHeld], so a deferred Unlock is
// harmless. Detach returns at once, or within 100 ms if Redis has just reported the key gone.
//
// It fails with ErrNotHeld if the lock is not held; the error also matches [ErrLost] if the lock was lost. It fails with
// [ErrInvalidArgument] for quorum locks, locks on several keys, read locks and permits. It also refuses a lock that is
// reentered ([WithReentry]) or is changing its mode.
func (l *Lock) Detach() error { return l.in().Detach() }

// Resume uses a [Lock.Handle] to take over a lock that another process has acquired and, usually, detached. The returned
// lock is like one from [LockManager.TryLock]: it holds the key, and has its own owner value and a higher fencing token.
// Its lease ends ttl from now, or when the old lease ends if that is later.
//
// A handle can be used once. A second call fails with [ErrNotHeld], as does a call after the lease has ended. If the
// previous holder did not detach, it loses the lock and finds out at its next renewal, [Lock.Extend] or [Lock.Unlock];
// storage that checks fencing tokens refuses its writes at once.
//
// If the network delays a copy of the detached lock's acquisition, that copy can take the key again. A used handle is
// still refused, because Redis remembers it until a minute after the detached lease's end, for an hour at most. After
// that, it could resume such a copy.
//
// Resume fails with [ErrInvalidArgument] if the string is not a handle, if the handle comes from a manager with a
// different prefix, or if this manager uses a quorum. It refuses [WithValue], [WithReentry], [WithLinger] and [WithSteal].
// Other options work as they do for TryLock. [WithMinHold] counts from now, and any earlier minimum hold is dropped.
//
// Resume waits only for Redis's answer, for at most ttl or 5 s, whichever is shorter. If it fails because no answer
// came or ctx ended, it may still have taken over the lock. In that case the lock is released. It is also
// released if the replicas do not confirm the takeover ([WithReplicas]).
func (m *LockManager) Resume(ctx context.Context, handle string, ttl time.Duration, opts ...LockOption) (*Lock, error) {
	l := new(Lock)
	if err := m.manager.Resume(ctx, &l.lock, handle, ttl, opts); err != nil {
		return nil, err
	}
	return l.acquired()
}
