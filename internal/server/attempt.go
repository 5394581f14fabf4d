package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// An Attempt records how the sending of one request has gone so far.
type Attempt struct {
	Failure   protocol.Failure // the outcome of the last attempt
	Uncertain bool             // an attempt has failed that may have reached Redis
	Attempts  int32            // how many have failed without settling the request

	Hedge *Hedge // shared by all copies of the request; nil while there is only one, except for extensions
	Cmd   pipeline.Command
	Sent  time.Time // when the last attempt began
	Since time.Time // when the first one failed; for the release of a chosen value, when the request was made
}

// AttemptState implements Request for types that embed the Attempt.
func (a *Attempt) AttemptState() *Attempt { return a }

// Copy returns the Attempt with which another copy of the request begins.
func (a *Attempt) Copy() Attempt {
	return Attempt{Hedge: a.Hedge, Attempts: a.Attempts, Since: a.Since, Uncertain: a.Uncertain}
}

// MarkSent records that the request goes out now.
func (a *Attempt) MarkSent(now time.Time) {
	a.Sent = now
	if a.Hedge != nil {
		a.Hedge.Retrying = false
	}
}

// Classify records the outcome of an attempt, and returns its error in the form that callers get. cut says that
// Close has cut the batch short.
func (a *Attempt) Classify(err error, cancelled bool) error {
	a.Failure = protocol.Success
	if err != nil {
		if cancelled && errors.Is(err, context.Canceled) {
			err = errs.ErrClosed // no caller's context goes with a batch
		}
		a.Failure = protocol.Classify(err)
	}
	return err
}

// RetryProxyError makes a release that has met an unknown error count as refused for now, so that it is sent again while the
// lease lasts. To give up would leave the key taken for that long.
func (a *Attempt) RetryProxyError(err error) {
	if a.Failure == protocol.Final && protocol.MayBeProxyError(err) {
		a.Failure, a.Uncertain = protocol.Unready, true
	}
}

// MayHaveSet reports whether a failed attempt to acquire may have put the lock's owner value in the key, so that the
// value has to be removed. A script that Redis has ended with an error may have done so, too. But a value that the
// caller has chosen may as well be another holder's, so it is left to the end of its lease.
func (a *Attempt) MayHaveSet(chosenValue bool) bool {
	return a.Failure.MayHaveRun() && !(chosenValue && a.Failure == protocol.Final)
}

// These limits say how often a request is sent after failures.
const (
	MaxAttempts        = 4  // of a request that a caller waits for
	maxReleaseAttempts = 6  // of a release, before Unlock returns an error
	MaxRefusals        = 20 // likewise, by a Redis that answers but is not ready
	maxClosingAttempts = 3  // likewise, by a manager that is closed
)

// ReleaseAttempts returns how often a release is tried before Unlock is told that it fails.
func (a *Attempt) ReleaseAttempts() int32 {
	if a.Failure.Refused() {
		return MaxRefusals
	}
	return maxReleaseAttempts
}

// RetriesReleaseWhenClosed reports whether a closed manager retries a release. It does so a few times during Close, and
// afterwards the usual number of times if a caller waits in Unlock.
func (a *Attempt) RetriesReleaseWhenClosed(b *base.Base, awaited bool) bool {
	if b.HasClosed() {
		return awaited && a.Attempts < a.ReleaseAttempts()
	}
	return a.Failure != protocol.Unsent && a.Attempts < maxClosingAttempts
}

// TimeoutError returns why a call fails that Redis has not served within the given time. last is the last failure, if any,
// and hints are put before it.
func TimeoutError(timeout time.Duration, last error, hints ...error) error {
	reasons := []error{errs.NoAnswerWithin(timeout)}
	if code, _ := protocol.ParseErrorReply(last); code != "" {
		reasons = []error{fmt.Errorf("not served within %v", timeout)}
	}
	reasons = append(reasons, hints...)
	if last != nil {
		reasons = append(reasons, last)
	}
	if protocol.Classify(last) == protocol.Replica {
		reasons = append(reasons, errs.ErrReplica)
	}
	return errs.Causes(reasons...)
}
