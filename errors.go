package redislock

import (
	"errors"
	"fmt"
	"strings"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/witness"
)

// The sentinels, for errors.Is.
var (
	// ErrNotAcquired: TryLock found the key taken, or it was not a waiter's turn
	// within WithWaitTimeout, or a lock was granted but its lease had run out
	// before the grant arrived.
	ErrNotAcquired = fault.ErrNotAcquired

	// ErrNotHeld: Unlock or Extend of a lock that is not held: never acquired,
	// released before, or lost.
	ErrNotHeld = fault.ErrNotHeld

	// ErrLost: the lock was held and is no longer, without having been
	// released: its lease ran out, or somebody removed the key.
	ErrLost = fault.ErrLost

	// ErrReleased: Unlock was called. Lock.Err reports it after a release, Wait
	// when the lock left the line before its turn.
	ErrReleased = fault.ErrReleased

	// ErrReentrant: the context of the call is of a lock that holds this very key, as
	// the one that Do gives its function, or of a session that does: the call would wait for
	// its own caller. See WithReentry, and LockManager.Session for work that is to wait.
	ErrReentrant = fault.ErrReentrant

	// ErrClosed: the manager was closed, or is being shut down.
	ErrClosed = fault.ErrClosed

	// ErrQueueFull: as many callers of this manager as WithMaxQueue allows wait
	// for the key already.
	ErrQueueFull = fault.ErrQueueFull

	// ErrLimit: a Semaphore has fewer permits than are wanted, or another number of them
	// than the caller names. The message has both.
	ErrLimit = fault.ErrLimit

	// ErrInvalidArgument: an argument or an option cannot be used. The message
	// names it. Nothing was sent.
	ErrInvalidArgument = fault.ErrInvalidArgument
)

// ErrBroken: the lock was taken away by Break or WithSteal. It is an ErrLost too. The message has
// who has done that, and the reason that he gave.
var ErrBroken = fault.ErrBroken

// Error is the type of the errors that this package returns, and of those that
// contexts of Do and Lock.Context end with. It reads as one line.
type Error struct {
	// Op is the call, in small letters: "lock", "trylock", "unlock", "new", and so on. What
	// Wait and Err tell of a lock has that by which it was to be acquired.
	Op  string
	Key string // the key in Redis, prefix included; empty where none is concerned
	Err error
}

func (e *Error) Error() string {
	reason := strings.ReplaceAll(e.Err.Error(), "\n", "; ") // of others' errors
	if e.Key == "" {
		return "redislock: " + e.Op + ": " + reason
	}
	return fmt.Sprintf("redislock: %s %q: %s", e.Op, e.Key, reason)
}

// Unwrap returns what errors.Is and errors.As look into.
func (e *Error) Unwrap() error { return e.Err }

// ErrDeadlock: sessions wait for each other in a circle, and this call is the one that gives way.
// The error has a *DeadlockError with the circle.
var ErrDeadlock = errors.New("deadlock")

// A DeadlockError says who waits for whom in a circle.
type DeadlockError struct {
	Cycle []Edge // each Holder is of the session that is the next Waiter
}

// An Edge is one wait: Waiter wants the key that Holder has.
type Edge struct {
	Key            string // in Redis, prefix included
	Holder, Waiter Party
}

// Error names the owners as WithOwner has them.
func (e *DeadlockError) Error() string {
	var waits []string
	for _, edge := range e.Cycle {
		waits = append(waits, fmt.Sprintf("%q waits for %q, which %q has", edge.Waiter.name(), edge.Key, edge.Holder.name()))
	}
	return "deadlock: " + strings.Join(waits, "; ")
}

// Is has errors.Is find ErrDeadlock.
func (e *DeadlockError) Is(target error) bool { return target == ErrDeadlock }

// What callers are told is of the types of this package, which those below cannot name.
func init() {
	lock.NewError = func(call, key string, reason error) error { return &Error{call, key, reason} }
	witness.NewHeldError = func(info inspect.Info, place int) error { return &HeldError{infoOf(info), place} }
	witness.NewDeadlockError = func(cycle []witness.Edge) error {
		e := &DeadlockError{}
		for _, edge := range cycle {
			e.Cycle = append(e.Cycle, Edge{edge.Key, partyOf(edge.Holder), partyOf(edge.Waiter)})
		}
		return e
	}
}

func invalid(format string, args ...any) error { return fault.Invalid(format, args...) }
