package redislock

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// A Lock is one acquisition of a key, or of several, from the call of Lock on. Its methods may
// be called from any goroutine. A nil *Lock, as TryLock and Acquire return it with an
// error, and the zero Lock are locks that were never acquired: no method panics or
// blocks.
//
// Wait, Unlock, Release and Extend wait for others, and say for how long. All other
// methods return at once.
type Lock struct{ lock lock.Lock }

// in returns what the lock is made of, which is nil of a nil Lock.
func (l *Lock) in() *lock.Lock {
	if l == nil {
		return nil
	}
	return &l.lock
}

// Wait blocks until the lock is acquired or has failed, and tells which. It
// ends with the context that was given to Lock, after WithWaitTimeout, or with the
// manager. It gives the same answer however often, and from however many
// goroutines, it is called.
func (l *Lock) Wait() Result { return Result(l.in().Wait()) }

// Settled returns a channel that is closed when Wait would not block: the lock was
// acquired, or has failed.
func (l *Lock) Settled() <-chan struct{} { return l.in().Settled() }

// Key returns the key in Redis, prefix included. A lock of several keys has none of its
// own, nor a value or a token: see Tokens.
func (l *Lock) Key() string { return l.in().Name() }

// Value returns the owner value that Redis stores under the key while this lock
// holds it. In a quorum it may change until then, unless it is of the caller's
// choice.
func (l *Lock) Value() string { return l.in().View().Value }

// Token returns the fencing token: a number greater than that of every earlier
// holder of the key. A storage that remembers the highest token it has seen and
// refuses lower ones is safe from holders that were paused beyond their lease
// (Kleppmann, How to do distributed locking). It is 0 before the acquisition.
func (l *Lock) Token() int64 { return l.in().View().Token }

// ValidUntil returns when the lease ends as far as this process knows: counted
// on its monotonic clock from before the request was sent, less 1 % for clock
// drift, so never later than the key expires in Redis. It moves on with every
// confirmed extension. It is the zero time before the acquisition.
func (l *Lock) ValidUntil() time.Time { return l.in().View().ValidUntil }

// Done returns a channel that is closed when the lock is no longer held, for
// whatever reason: it was released, its lease ran out (no later than at the last
// confirmed ValidUntil, with Redis reachable or not), it was taken away, or it
// was never acquired.
func (l *Lock) Done() <-chan struct{} { return l.in().Done() }

// Err tells why the lock is not held: nil while it is held or still waited for;
// else an *Error, always the same, around ErrReleased, ErrLost (and the cause), or the
// reason that Wait gave.
func (l *Lock) Err() error { return l.in().Err() }

// Contended returns a channel that is closed when somebody else waits for the key while this lock
// holds it: so that a holder who could go on for long lets others have their turn. It is told once,
// and he who has waited may have left by then. It is never closed if nobody comes, also when the
// lock ends: look at Done as well.
//
// A reader is told of a writer, and who has permits of those who wait for some; not of others who
// hold the key beside them. Of a lock of several keys any of them counts. Callers of this library
// are told of within some 20 ms, in whichever process they wait; those who only try, and other programs,
// leave no trace. Contended returns at once. Of a nil lock the channel is nil.
func (l *Lock) Contended() <-chan struct{} { return l.in().Contended() }

// Extend prolongs the lease to end ttl from now. A lease that ends later already
// is left as it is. ttl is at least 1 ms; what exceeds whole milliseconds is cut
// off.
//
// It waits for Redis's answer until ctx ends, or the lease, and no longer than 10 s.
//
// It fails with ErrNotHeld if the lock is not held, together with ErrLost if it
// turns out to have been lost. After any other error the lease may have been
// prolonged in Redis, and ValidUntil does not count on it.
func (l *Lock) Extend(ctx context.Context, ttl time.Duration) error { return l.in().Extend(ctx, ttl) }

// Unlock releases the lock to the next in line. It removes the key only if it
// still holds this lock's value. On a lock that is still waiting it leaves the
// line, and Wait then returns ErrReleased.
//
// It is right to defer Unlock straight after Lock: it returns ErrNotHeld, and
// does no harm, where the lock was never acquired or was released before, and
// ErrNotHeld together with ErrLost where it was lost.
//
// Where callers of this manager pass the lock on among themselves, it returns as soon as the
// next has it, and Redis may hear of it later: see WithoutLocalHandover. Else it waits for
// Redis to confirm, for one TTL at most and no longer than 10 s,
// and takes no context: a release has to go through also when the caller's context
// has ended. If Redis cannot be reached in several attempts it returns what the
// network said, and if it does not answer in time an error that says so
// (context.DeadlineExceeded); the manager goes on trying until the lease ends by itself. After a reply that was
// lost it returns nil if the key is not this lock's any more: the first attempt
// may have released it, or the lock may have been lost before. It does not wait
// where the caller has nothing to lose by it: a lock that was lost or has failed
// is cleaned up after behind his back. Of a manager that was closed nobody is left to
// do that: then Unlock does, and waits for it as for any other.
func (l *Lock) Unlock() error { return l.in().Unlock() }

// Release is Unlock, but waits for no longer than ctx lasts. The release is sent in any
// case, also if ctx has ended before; when ctx ends before Redis has confirmed, Release
// returns the context's error, and the manager goes on until the lease ends.
func (l *Lock) Release(ctx context.Context) error { return l.in().Release(ctx) }

// Context returns a context that ends when the lock is no longer held, as Done tells
// it, with Err as its context.Cause; or when parent ends; or when cancel is called,
// which is to be done in any case, as it lets go of what the lock remembers of the
// context. FromContext finds the lock in it. That of a lock that still waits goes on
// until it has failed or was held. It returns at once.
func (l *Lock) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	return l.in().Context(parent, l)
}

// FromContext returns the lock that ctx is of, say for its fencing token: that which
// Do holds for the function that was given ctx, or whose Context method made it; of
// several the innermost. It is nil if ctx is of no lock. Whether the lock is held still,
// the lock itself tells.
func FromContext(ctx context.Context) *Lock {
	l, _ := lock.FaceIn(ctx).(*Lock)
	return l
}

// Format prints the key, the id and the state of the lock, whatever the verb. It does not print
// the owner value.
func (l *Lock) Format(f fmt.State, verb rune) { l.in().Format(f, verb) }

// LogValue has slog write the key, the id and the state of the lock.
func (l *Lock) LogValue() slog.Value { return l.in().LogValue() }
