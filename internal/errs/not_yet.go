package errs

import (
	"errors"
	"fmt"
	"reflect"
	"time"
)

// This file has the two reasons for which a Redis that answers grants no lock yet. The root package gives each a public type.

// A Pause is the error of a call that the restart guard holds back. It is no HeldError, which programs take to mean that
// somebody else does the work.
type Pause struct {
	Message string
	Left    time.Duration
}

func (p *Pause) Error() string { return p.Message }

// RetryAfter is part of the public API, as programs may find the error by this method.
func (p *Pause) RetryAfter() time.Duration { return p.Left }

// IsPaused reports whether a Pause is among the causes of err.
func IsPaused(err error) bool { return errors.As(err, new(*Pause)) }

// A Replication says that a call had the key, and gave it up because too few replicas confirmed it in time.
type Replication struct {
	Confirmed, Required int
	Timeout             time.Duration
}

func (e *Replication) Error() string {
	return fmt.Sprintf("%d of %d replicas confirmed it within %v", e.Confirmed, e.Required, e.Timeout)
}

// Unconfirmed is part of the public API, as programs may find the error by this method.
func (*Replication) Unconfirmed() bool { return true }

// asksForRetry reports whether t is a Pause or a Replication, or the public type of one.
func asksForRetry(t reflect.Type) bool {
	return isOwnType(t) && (t.Implements(reflect.TypeFor[interface{ RetryAfter() time.Duration }]()) ||
		t.Implements(reflect.TypeFor[interface{ Unconfirmed() bool }]()))
}
