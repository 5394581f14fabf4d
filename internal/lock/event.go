package lock

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/mode"
)

// Event is that of the public package, which says what it has.
type Event struct {
	Kind       EventKind
	Key        string
	Class      string
	Mode       mode.Mode
	ID         string
	Wait       time.Duration
	Queued     bool
	Hold       time.Duration
	Left       time.Duration
	TTL        time.Duration
	Err        error
	HolderNote map[string]string
	Expired    bool
	At         time.Time
	Ctx        context.Context
}

// EventKind is that of the public package, which says what each means.
type EventKind uint8

const (
	EventQueued EventKind = iota + 1
	EventAcquired
	EventFailed
	EventExtended
	EventReleased
	EventLost
)

// An Observer is told what happens to the locks of a manager.
type Observer interface {
	Observe(e Event)

	// Attach is called with what callers have of a new manager, before anything happens. What it returns is called as the
	// manager closes; it may be nil.
	Attach(face any) (detach func())
}
