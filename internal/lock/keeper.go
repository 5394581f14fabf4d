package lock

import (
	"time"

	"github.com/redislock/redislock/internal/ownvalue"
)

// A Keeper gets keys from the servers and gives them back. There are two: the package queue keeps one line for all
// processes in Redis, and the package redlock asks a majority of masters. The Book never asks which one it has.
//
// All methods in this file are called with the mutex held, unless they say otherwise.
type Keeper interface {
	// Check refuses a TTL or options that the keeper cannot serve. It is called without the mutex.
	Check(ttl time.Duration, o *LockOptions) error

	// Admit gives a new tenure its Agent, its Line, and its owner value unless the caller has chosen one.
	Admit(t *Tenure, secret ownvalue.Secret) error

	// Lines calls f for every line.
	Lines(f func(*Line))

	// Load returns how many requests are kept, and how many dispensable servers are away.
	Load(now time.Time) (requests, away int)

	// TurnAway gives back the keys that no caller holds, and fails the waiters that stand in no Line.
	TurnAway()

	// Stop ends all timers, and leaves further sending to Join.
	Stop()

	// Join sends what is left and waits for the goroutines to end. It is called without the mutex.
	Join() error
}

// An Agent acts for one tenure at the servers. It reports back through the tenure's transitions.
type Agent interface {
	// Enter begins to acquire the key. Hold or Abandon follows.
	Enter()

	// Leave takes the tenure out of its Line, because it is held or abandoned.
	Leave(now time.Time)

	// Extend asks for a longer lease; a nil answer means a renewal. ExtensionEnded follows.
	Extend(ttl time.Duration, answer chan error)

	// Lost is told that the key is no longer the tenure's.
	Lost()

	// Release removes what the servers have of a tenure that was in the given state until now. Forget follows.
	Release(was State)

	// Awaited is told that a caller waits for the release. AnswerUnlock follows.
	Awaited()

	// Progress returns how far the acquisition has come.
	Progress() Progress

	// Overdue returns why a TryLock had no answer within the given time.
	Overdue(within time.Duration) error
}

// Progress is how far an acquisition has come.
type Progress struct {
	Asking  bool  // a request is under way
	Waits   bool  // the key was found taken, and the tenure waits its turn
	Joined  int64 // when it joined the line of all processes, in µs of the server's clock; 0 if that is not known
	Unaware bool  // it has joined behind a waiter of another manager, and is to look at the line soon
}

// A Changer is a Keeper that can also change a held tenure in one step.
type Changer interface {
	// Convert changes the mode of a tenure. Conversion.End follows.
	Convert(c *Conversion)

	// Handle returns the text with which another process can resume the tenure.
	Handle(t *Tenure) string

	// Detached is told that the tenure is gone, and that its key must be left as it is.
	Detached(t *Tenure)
}

// A Witness shows the tenures to other managers and to people. No lock depends on it for exclusion.
type Witness interface {
	Waits(t *Tenure)                  // t has entered its Line
	Queued(t *Tenure, now time.Time)  // t has found its key taken
	Present(t *Tenure, now time.Time) // t was granted or extended
	Refuse(t *Tenure, reason error)   // finds out who holds the key, and then abandons t
	Chase(t *Tenure)                  // finds out whether t is part of a deadlock
	ListenToOthers()                  // subscribes to what other managers tell this one
	AskWhoWaits(t *Tenure)            // finds out whether anybody waits for the key that t holds
	Stop()                            // ends all timers
}
