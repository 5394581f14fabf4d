package lock

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/mode"
)

// Event mirrors the public type, which documents the fields.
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

// EventKind mirrors the public type, which documents the values.
type EventKind uint8

// The kinds of events.
const (
	EventQueued EventKind = iota + 1
	EventAcquired
	EventFailed
	EventExtended
	EventReleased
	EventLost
)

// An Observer receives the events of a manager's locks.
type Observer interface {
	Observe(e Event)

	// Attach is called with the public package's wrapper of a new manager, before any event. detach, which may be nil,
	// is called when the manager closes.
	Attach(public any) (detach func())
}
