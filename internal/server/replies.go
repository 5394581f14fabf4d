package server

import (
	"time"

	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// A Next is what becomes of a request after an attempt that has settled nothing.
type RetryAction uint8

const (
	GiveUp    RetryAction = iota // the failure is its outcome
	Resend                       // it is sent again: after a pause if Redis has refused it, else with the next batch
	ResendNow                    // it is sent with the next batch even if it was refused, as when it follows a redirection
)

// Decisions is what a backend decides about the failed requests of one server. All are made with the mutex held.
type RetryPolicy[R any] interface {
	// LostScripts is called when the server lacks a script that it had, so that it may be another server.
	OnScriptsLost()

	// IsFatal reports whether an error that usually passes is final for this backend.
	IsFatal(err error) bool

	// AttemptFailed records an attempt that has settled nothing, and that Redis may have run or not.
	AttemptFailed(r R, b *pipeline.Batch[R], err error, mayHaveRun bool, now time.Time) RetryAction
}

// Replies applies the common rules to the replies to one batch, and collects the results of pipeline.User.HandleReplies. The
// backend walks through the requests itself, so that one that has succeeded costs no indirect call.
type Replies[R Request[R]] struct {
	Retries []R  // to be sent with the next batch
	Failed  bool // the server needs a back-off

	server *Server[R]
	policy RetryPolicy[R]
	batch  *pipeline.Batch[R]
	now    time.Time
}

// Replies begins to take in the replies to a batch.
func (s *Server[R]) Replies(b *pipeline.Batch[R], policy RetryPolicy[R], now time.Time) Replies[R] {
	return Replies[R]{server: s, policy: policy, batch: b, now: now}
}

// RetryIfNeeded reports whether a request is sent again after err, which Attempt.Classify has returned, and arranges that. If
// not, err is the request's outcome.
func (rs *Replies[R]) RetryIfNeeded(r R, err error) bool {
	if err == nil {
		return false
	}
	s, b, a := rs.server, rs.batch, r.AttemptState()
	if a.Failure == protocol.NoScript {
		s.ForgetScripts()
		rs.policy.OnScriptsLost()
		rs.Retries = append(rs.Retries, r)
		return true
	}
	if a.Failure.Settled() || rs.policy.IsFatal(err) {
		return false
	}
	refused := a.Failure.Refused()
	rs.Failed = rs.Failed || !refused
	switch next := rs.policy.AttemptFailed(r, b, err, s.RecordFailure(a, b, err, rs.now), rs.now); {
	case next == GiveUp:
		return false
	case next == Resend && refused:
		s.Postpone(r, rs.now.Add(b.Backoff(int(a.Attempts))), rs.now)
	default:
		rs.Retries = append(rs.Retries, r)
	}
	return true
}

// HedgeBatch implements pipeline.User.Hedge. most returns how many copies of a request may be under way, or 0 if it is
// not to be copied. submitCopy submits one more, whose Attempt it gets from Attempt.Copy.
func (s *Server[R]) HedgeBatch(b *pipeline.Batch[R], now time.Time, limit func(R) int, submitCopy func(R)) (next time.Time) {
	stall := s.RTT().ScaleTimeout(pipeline.StallAfter)
	for _, r := range b.Requests {
		copies, a := limit(r), r.AttemptState()
		if copies == 0 {
			continue
		}
		if a.Hedge == nil {
			a.Hedge = &Hedge{Copies: 1}
		}
		more, at := a.Hedge.nextCopy(now, stall, copies)
		if !at.IsZero() && (next.IsZero() || at.Before(next)) {
			next = at
		}
		if more {
			submitCopy(r)
		}
	}
	return next
}
