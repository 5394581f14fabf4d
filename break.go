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

// This file covers taking a lock from its holder.

// Break takes a lock away from a specific holder. holderID is the [Party.ID] of one of [Info.Holders], as reported by
// [LockManager.Inspect] or [HeldError]. If the key is free by now or has a different holder, Break changes nothing and
// fails with [ErrNotHeld]. If several holders share the key, the others keep it. Readers of one manager that asked at the
// same moment share one lease and one Party.ID, and are broken together. Callers of one manager that pass the key on in
// memory, by local handover or [WithLinger], share one Party.ID too: Break takes the lock from the one that has it by
// then, and later waiters can overtake the others.
//
// The holder is notified at once, whether or not its lock is being renewed: [Lock.Done] is closed, its context ends, and
// [Lock.Err] returns [ErrBroken] with the reason. The key then goes to the next waiter. With [WithBreakGrace], or if the
// holder is a leader outside a quorum, the handover waits until the holder unlocks or the grace period ends. A holder
// that is cut off from Redis, or whose connections have gone silent, may keep working until its lease ends or until its
// next renewal; storage that checks fencing tokens refuses its writes. If the holder has not learned of its grant yet,
// its call fails with ErrBroken.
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
// [LockManager.Lead]), and no grace period for other holders. If the holder may miss the notification, make d as long as
// its TTL (untested).
//
// A quorum accepts only 0, and gives a leader no grace period either: the next leader may begin while the broken one is
// still stopping.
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
