package lock

import (
	"time"

	"github.com/redislock/redislock/internal/ownvalue"
)

// A Backend gets keys from the servers and gives them back. There are two: the package queue keeps one line for all
// processes in Redis, and the package redlock asks a majority of masters. The Table never asks which one it has.
//
// All methods in this file are called with the mutex held, unless they say otherwise.
type Backend interface {
	// Check refuses a TTL or options that the backend cannot serve. It is called without the mutex.
	Check(ttl time.Duration, o *LockOptions) error

	// Admit gives a new lease its Driver, its Line, and its owner value unless the caller has chosen one.
	Admit(l *Lease, secret ownvalue.Secret) error

	// Lines calls f for every line.
	Lines(f func(*Line))

	// Load returns how many requests are kept, and how many dispensable servers are away.
	Load(now time.Time) (requests, away int)

	// RejectWaiters gives back the keys that no caller holds, and fails the waiters that stand in no Line.
	RejectWaiters()

	// Stop ends all timers, and leaves further sending to Join.
	Stop()

	// Join sends what is left and waits for the goroutines to end. It is called without the mutex.
	Join() error
}

// A Driver acts for one lease at the servers. It reports back through the lease's transitions.
type Driver interface {
	// Enter begins to acquire the key. Hold or Abandon follows.
	Enter()

	// Leave takes the lease out of its Line, because it is held or abandoned.
	Leave(now time.Time)

	// Extend asks for a longer lease. ExtensionEnded follows.
	Extend(ext Extension)

	// Lost is told that the key is no longer the lease's.
	Lost()

	// Release removes what the servers have of a lease that was in the given state until now. Forget follows.
	Release(was State)

	// OnUnlockWaiting is told that a caller waits for the release. AnswerUnlock follows.
	OnUnlockWaiting()

	// Progress returns how far the acquisition has come.
	Progress() Progress

	// TimeoutError returns why a TryLock had no answer within the given time.
	TimeoutError(within time.Duration) error
}

// Progress is how far an acquisition has come.
type Progress struct {
	InFlight    bool  // a request is under way
	Waits       bool  // the key was found taken, and the lease waits its turn
	Joined      int64 // when it joined the line of all processes, in µs of the server's clock; 0 if that is not known
	BehindOther bool  // it has joined behind a waiter of another manager, and is to look at the line soon

	HeldBack error // not nil while the restart guard holds back new locks on the key
}

// A Changer is a Backend that can also change a held lease in one step.
type Changer interface {
	// Convert changes the mode of a lease. Conversion.End follows.
	Convert(c *Conversion)

	// Handle returns the text with which another process can resume the lease.
	Handle(l *Lease) string

	// Detached is told that the lease is gone, and that its key must be left as it is.
	Detached(l *Lease)
}

// A Notifier shows the leases to other managers and to people. No lock depends on it for exclusion.
type Notifier interface {
	OnWait(l *Lease)                  // l has entered its Line
	OnQueued(l *Lease, now time.Time) // l has found its key taken
	OnHeld(l *Lease, now time.Time)   // l was granted or extended
	HoldEnded(l *Lease)               // l was held until now
	Refuse(l *Lease, reason error)    // finds out who holds the key, and then abandons l
	DetectDeadlock(l *Lease)          // finds out whether l is part of a deadlock
	SubscribeToNotices()              // subscribes to what other managers tell this one
	QueryWaiters(l *Lease)            // finds out whether anybody waits for the key that l holds
	Stop()                            // ends all timers
}

// A Follower is a Notifier that can also listen to a channel about a key.
type Follower interface {
	Follow(key, channel string) (news <-chan struct{}, stop func())
}

// Traits are the constants of a Backend.
type Traits struct {
	Drift    time.Duration // deducted from every lease, in addition to 1%
	Reserved string        // keys that begin with this are the backend's own
}
