package redislock

import (
	"context"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/manager"
	"github.com/redislock/redislock/internal/notify"
)

// This file covers taking a lock from its holder, resuming it in another process, and keeping its key after release.

// Break takes a lock away from a specific holder. holderID is the [Party.ID] of one of [Info.Holders], as reported by
// [LockManager.Inspect] or [HeldError]. If the key is free by now or has a different holder, Break changes nothing and
// fails with [ErrNotHeld]. If several holders share the key, the others keep it. Readers of one manager that asked at the
// same moment share one lease and one Party.ID, and are broken together. Callers of one manager that pass the key on in
// memory, by local handover or [WithLinger], share one Party.ID too: Break takes the lock from the one that has it by
// then.
//
// The holder is notified at once, whether or not its lock is being renewed: [Lock.Done] is closed, its context ends, and
// [Lock.Err] returns [ErrBroken] with the reason. The key then goes to the next waiter. With [WithBreakGrace], or if the
// holder is a leader outside a quorum, the handover waits until the holder unlocks or the grace period ends. A holder
// that is cut off from Redis misses the notification and keeps working until its lease ends or until its next renewal;
// storage that checks fencing tokens refuses its writes. If the holder has not learned of its grant yet, its call fails
// with ErrBroken.
//
// With [Info.MinHoldID] in place of a holder's id, Break ends a minimum hold ([WithMinHold]), and the options do not apply.
//
// A lock that uses [WithValue] or belongs to another program cannot be distinguished from its successor, so Break refuses
// it with [ErrInvalidArgument]. Break waits for Redis until ctx ends, for at most 10 s. After any error other than
// ErrNotHeld and ErrInvalidArgument, the lock may have been broken.
func (m *LockManager) Break(ctx context.Context, key, holderID string, opts ...BreakOption) error {
	return m.failure(lock.CallBreak, key, m.manager.Break(ctx, key, holderID, opts))
}

// ReleaseValue releases the key if it has exactly this owner value ([WithValue], [Lock.Value]), whichever process
// acquired it, and serves the next waiter. A minimum hold does not apply. If the key does not have this value,
// ReleaseValue returns [ErrNotHeld], with a [*HeldError] if somebody else holds the key. ErrNotHeld can also mean
// success: if the reply to the release is lost, the retry finds the value gone.
//
// A lock of this manager with that value ends as by [Lock.Unlock]. One of another manager is taken away as by
// [LockManager.Break]: its holder is told at once, and gets [ErrLost], but logs no warning and counts the lock as
// released. A value from WithValue cannot tell a holder from a successor that uses the same one, so use each value once
// if a call may be late. ReleaseValue waits for Redis until ctx ends, for at most 10 s. After an error other than
// ErrNotHeld the lock may have been taken away, and its key is then free within a second.
func (m *LockManager) ReleaseValue(ctx context.Context, key, value string) error {
	return m.failure(lock.CallReleaseValue, key, m.manager.ReleaseValue(ctx, key, value))
}

// BreakOption configures one call of [LockManager.Break].
type BreakOption = breakOption

type breakOption = manager.BreakOption

// WithBreakGrace keeps the key taken for d (0 or more) after the holder is notified, so that the holder can finish its
// work. The key is handed over as soon as the holder unlocks, and after d at the latest. Default: 5 s for a leader (see
// [LockManager.Lead]), and no grace period for other holders. A quorum accepts only 0, and gives a leader no grace period
// either: the next leader may begin while the broken one is still stopping.
func WithBreakGrace(d time.Duration) BreakOption {
	return func(b *notify.BreakRequest) error {
		if d < 0 || d > clock.MaxTTL {
			return invalid("WithBreakGrace: %v: want 0 to 100 years", d)
		}
		b.Grace = (d + time.Millisecond - 1).Truncate(time.Millisecond)
		return nil
	}
}

// WithReason sets the reason that appears in the holder's error message: 1 to 512 bytes of printable text. The reason
// is not secret. Default: the message only says who broke the lock.
func WithReason(reason string) BreakOption {
	return func(b *notify.BreakRequest) error {
		if reason == "" || len(reason) > maxReason || !isPrintable(reason) {
			return invalid("reason %.200q: want 1 to %d bytes of printable text", reason, maxReason)
		}
		b.Reason = strings.Clone(reason) // a web framework may reuse its memory
		return nil
	}
}

const maxReason = 512

// WithSteal takes the lock away from a specific holder, identified by its [Party.ID] as for [LockManager.Break], and
// acquires it ahead of all waiters, in one step. The holder is notified in that step and gets no grace period, even if it
// is a leader. If the key is free by now or has a different holder, the option has no effect: the call takes nothing
// away, and waits for its turn or fails.
//
// It applies to [LockManager.Lock], [LockManager.Acquire], [LockManager.Do], [LockManager.TryLock] and
// [LockManager.TryDo], but not in a quorum. It cannot take the lock of a reader or a holder of permits, and cannot be
// combined with [WithValue] or [WithLinger]. Default: no holder loses its lock.
func WithSteal(holderID string) LockOption {
	return func(o *lock.LockOptions) error {
		if err := manager.CheckHolder(holderID); err != nil {
			return err
		}
		o.Steals = holderID
		return nil
	}
}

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
// harmless. Detach returns at once.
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
// Resume fails with [ErrInvalidArgument] if the string is not a handle, if the handle comes from a manager with a
// different prefix, or if this manager uses a quorum. It refuses [WithValue], [WithReentry], [WithLinger] and [WithSteal].
// Other options work as they do for TryLock. [WithMinHold] counts from now, and any earlier minimum hold is dropped.
//
// Resume waits only for Redis's answer, for at most ttl or 5 s, whichever is shorter. If it fails because no answer
// came or ctx ended, it may still have taken over the lock. In that case the lock is released.
func (m *LockManager) Resume(ctx context.Context, handle string, ttl time.Duration, opts ...LockOption) (*Lock, error) {
	l := new(Lock)
	if err := m.manager.Resume(ctx, &l.lock, handle, ttl, opts); err != nil {
		return nil, err
	}
	return l.acquired()
}

// WithMinHold keeps the key taken for d after the acquisition, even if the lock is released sooner or the process ends.
// Use it to keep a process whose clock is slightly behind from running a periodic job a second time, or to leave a
// device alone for a moment. d must be positive and is rounded up to whole milliseconds.
//
// The initial lease is the longer of ttl and d. [WithAutoRenew] renews it by ttl, and its maxHold must be at least d.
// [Lock.Unlock], [LockManager.Close] and [LockManager.Shutdown] do not wait for d: they return at once, without an error.
// Until d has passed, every caller finds the key taken, even in this process; waiters are served shortly afterwards. The
// key does not stay taken if the acquisition fails, or if d has already passed at the release.
//
// Read locks, permits, [LockManager.LockAll] and a quorum refuse this option. It cannot be combined with [WithLinger] or
// [WithReentry]. Default: a key is handed over as soon as its lock is released.
func WithMinHold(d time.Duration) LockOption {
	return func(o *lock.LockOptions) error {
		if d <= 0 || d > clock.MaxTTL {
			return invalid("WithMinHold: %v: want more than 0, and 100 years or less", d)
		}
		o.MinHold = (d + time.Millisecond - 1).Truncate(time.Millisecond)
		return nil
	}
}
