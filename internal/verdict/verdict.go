// Package verdict decides whether a call has failed because of Redis, because others had the key, or for neither reason.
//
// Of is called once, when the public error is made, and that error stores the result. The package has no state.
package verdict

import (
	"context"
	"errors"
	"slices"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/protocol"
)

// A Verdict is the branch of the documented switch that an error takes.
type Verdict uint8

const (
	Undecided   Verdict = iota
	Unavailable         // the error matches ErrUnavailable
	NotAcquired         // the error matches ErrNotAcquired, and not ErrUnavailable
	Neither
)

// Of returns the verdict on a call that has failed for the given reason. held says that the reason has a HeldError, which it
// gets if the latest that Redis has told the call is that the key is taken.
func Of(reason error, held bool) Verdict {
	switch {
	// A call that names a holder was served, whatever has failed before. And the holder of a lost lock must not try again
	// as if nothing had begun.
	case !held && !errors.Is(reason, errs.ErrLost) && BlamesRedis(reason):
		return Unavailable
	case errors.Is(reason, errs.ErrNotAcquired), errors.Is(reason, errs.ErrQueueFull):
		return NotAcquired
	case held && errors.Is(reason, context.DeadlineExceeded): // the deadline has passed behind a holder
		return NotAcquired
	}
	return Neither
}

// BlamesRedis reports whether err says that Redis could not be reached or cannot serve now. Of several causes, such as the
// failures of a quorum's nodes, one is enough. A Redis that refuses the client, as for a wrong password, is not blamed.
func BlamesRedis(err error) bool {
	for e := err; e != nil; e = errors.Unwrap(e) {
		switch e := e.(type) { //nolint:errorlint // the loop unwraps
		case *errs.GaveUp: // the context has ended, for whatever reason: only the failure of the latest request counts
			return e.Last() != nil && BlamesRedis(e.Last())
		case *errs.FunctionError: // Do wraps an outage that its function has returned: the function has begun
			return false
		case *errs.Pause, *errs.Replication: // the restart guard holds locks back, or too few replicas have confirmed one
			return true
		case interface{ Unwrap() []error }:
			return slices.ContainsFunc(e.Unwrap(), BlamesRedis)
		}
	}
	return errors.Is(err, errs.ErrNoAnswer) || // Redis is silent
		errors.Is(err, errs.ErrNotServed) || // a cluster keeps redirecting, or late releases keep a chosen value from a majority
		errors.Is(err, errs.ErrLate) || // each grant took longer than its lease
		protocol.IsOutage(err) // the network has failed, or Redis has replied with LOADING, READONLY or the like
}
