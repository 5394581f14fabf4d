package redislock

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/manager"
	"github.com/redislock/redislock/internal/witness"
)

// How a lock is taken from its holder, goes on in another process, or outlasts its release.

// Break takes a lock away from the holder that was seen: holderID is the Party.ID of one of
// Info.Holders, as Inspect and HeldError have them. If somebody else holds the key by now, or nobody,
// it changes nothing, and fails with ErrNotHeld. Of several who hold a key together the others keep it.
//
// The holder is told at once, whether his lock is renewed or not: Done is closed, his context ends, and
// Err is an ErrBroken with the reason. Then the key goes to the next in line; with a grace, or
// if the holder is a leader, as soon as he unlocks, and after that time at the latest. A holder that does not
// hear of it, as he is cut off from Redis, works on until his lease ends or his next renewal:
// a storage that checks fencing tokens refuses his writes.
//
// A lock with WithValue, and that of another program, cannot be told from its successor: it is refused with
// ErrInvalidArgument. Break waits for Redis until ctx ends, and no longer than 10 s; after another error than these
// the lock may have been broken.
func (m *LockManager) Break(ctx context.Context, key, holderID string, opts ...BreakOption) error {
	return m.manager.Break(ctx, key, holderID, opts)
}

// BreakOption configures one call of Break.
type BreakOption = manager.BreakOption

// WithBreakGrace has the key stay taken for d after the holder was told, 0 or more, so that he can end
// what he is doing: it is handed on as soon as he unlocks, and after d in any case. A quorum
// refuses it, but for 0. Default: 5 s for a leader (see Lead), and none for others.
func WithBreakGrace(d time.Duration) BreakOption {
	return func(b *witness.Breaking) error {
		if d < 0 || d > clock.MaxTTL {
			return invalid("WithBreakGrace: %v: want 0 to 100 years", d)
		}
		b.Grace = (d + time.Millisecond - 1).Truncate(time.Millisecond)
		return nil
	}
}

// WithReason sets what the holder is told, in the message of his error: 1 to 512 bytes of printable
// text. It is no secret. Default: nothing but who has broken the lock.
func WithReason(reason string) BreakOption {
	return func(b *witness.Breaking) error {
		if reason == "" || len(reason) > maxReason || !isPrintable(reason) {
			return invalid("reason %.200q: want 1 to %d bytes of printable text", reason, maxReason)
		}
		b.Reason = reason
		return nil
	}
}

const maxReason = 512

// WithSteal takes the lock away from the holder that was seen, by his Party.ID as for Break, and
// acquires it before all who stand in the line. He is told a round trip before that, and has no grace, also if he
// leads. If somebody else holds the key by now, or nobody, the call is what it would be without this option: it
// takes nothing away, and waits for its turn or fails.
//
// It is for Lock, Acquire, Do, TryLock and TryDo, on one server or a cluster, and not together with WithValue.
// Default: nobody loses his lock.
func WithSteal(holderID string) LockOption {
	return func(o *lock.LockOptions) error {
		if err := manager.CheckHolder(holderID); err != nil {
			return err
		}
		o.Steals = holderID
		return nil
	}
}

// Handle returns a text by which another process can go on with the lock: see
// LockManager.Resume. It stays the same while the lock is held, and after Detach. It is empty
// if the lock is not held or its mode is being changed, if it is of a quorum, of several keys, of a reader or of permits, or
// if it has an owner value of the caller's choice (WithValue), which may be another lock's as
// well. It returns at once.
//
// The handle is a secret: whoever has it, and may use Redis, can take over the lock. It is
// a plain string, and nothing keeps it out of logs. It has only letters, digits, "-", "_"
// and ".".
func (l *Lock) Handle() string { return l.in().Handle() }

// Detach lets go of a lock without releasing it: from here on it is renewed no longer, and
// the key stays taken until its lease ends, or another process goes on with it by its Handle.
// To this process it is released: Done is closed, Err is ErrReleased, and Unlock returns
// ErrNotHeld and does nothing, so that a deferred one may stay. It returns at once.
//
// It fails with ErrNotHeld if the lock is not held, together with ErrLost if it was lost, and
// with ErrInvalidArgument if it is of a quorum, of several keys, of a reader or of permits.
func (l *Lock) Detach() error { return l.in().Detach() }

// Resume goes on with a lock that another process has acquired and, as a rule, detached: by
// its Handle. The lock that it returns is like one of TryLock: it has the key, an owner value
// of its own, and a higher fencing token. Its lease ends ttl from now, or when the old one
// ends if that is later.
//
// A handle is good for one call: another gets ErrNotHeld, as does one that comes after the lease
// has ended. Whoever has not detached the lock has lost it, as his next renewal, Extend or Unlock
// tells him; a storage that checks tokens refuses his writes at once.
//
// ErrInvalidArgument says that the text is no handle, that it is of a manager with another
// prefix, that this manager is of a quorum, or that the options have WithValue, which a lock
// that was resumed cannot have. Other options count as they do for TryLock, WithMinHold from now
// on: the one of before is forgotten.
//
// Resume waits for nothing but Redis's answer, for ttl at most and no longer than 5 s. If it
// fails for want of one, or as ctx ends, the lock may have been taken over all the same. Then
// it is released.
func (m *LockManager) Resume(ctx context.Context, handle string, ttl time.Duration, opts ...LockOption) (*Lock, error) {
	l := new(Lock)
	if err := m.manager.Resume(ctx, &l.lock, handle, ttl, opts); err != nil {
		return nil, err
	}
	return l.acquired()
}

// WithMinHold keeps the key taken for d, more than 0, from the acquisition on, although the
// lock is released sooner and whatever becomes of the process: so that what is to be done
// once in a while is not done once more by one whose clock is a little late, or that a
// device is left alone for a moment. What exceeds whole milliseconds is rounded up.
//
// The lease is the longer one of ttl and d from the start. WithAutoRenew prolongs it by ttl;
// its longest hold may not be below d. Unlock returns at once, without an error, as do
// Close and Shutdown: none of them waits for d. Until then everybody finds the key taken, this
// process included, and those who stand in the line wait: they are served within a moment
// after d. An acquisition that fails leaves nothing taken, and nor does a d that is over.
//
// A quorum refuses it. Default: a key is handed on as soon as its lock is released.
func WithMinHold(d time.Duration) LockOption {
	return func(o *lock.LockOptions) error {
		if d <= 0 || d > clock.MaxTTL {
			return invalid("WithMinHold: %v: want more than 0, and 100 years or less", d)
		}
		o.MinHold = (d + time.Millisecond - 1).Truncate(time.Millisecond)
		return nil
	}
}
