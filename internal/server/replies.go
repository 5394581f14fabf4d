package server

import (
	"time"

	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// A RetryAction says what happens to a request after an attempt without a final outcome.
type RetryAction uint8

const (
	GiveUp    RetryAction = iota // the failure is the request's outcome
	Resend                       // resend after a backoff if Redis refused the request, else with the next batch
	ResendNow                    // resend with the next batch even after a refusal, as for a redirection
)

// A RetryPolicy holds a backend's decisions about the failed requests of one server. Its methods are called with the
// mutex held.
type RetryPolicy[R any] interface {
	// OnScriptsLost is called when the server lacks a script that it had, which may mean that it was replaced.
	OnScriptsLost()

	// IsFatal reports whether an error that is usually transient is final for this backend.
	IsFatal(err error) bool

	// AttemptFailed records an attempt without a final outcome, and decides whether to retry the request.
	AttemptFailed(r R, b *pipeline.Batch[R], err error, mayHaveRun bool, now time.Time) RetryAction
}

// Replies applies the common retry rules to the replies to one batch, and collects the results for
// pipeline.User.HandleReplies. The backend loops over the requests itself, so that a successful request costs no indirect
// call.
type Replies[R Request[R]] struct {
	Retries []R  // to be sent with the next batch
	Failed  bool // the server needs a backoff

	server *Server[R]
	policy RetryPolicy[R]
	batch  *pipeline.Batch[R]
	now    time.Time
}

// Replies returns the state for handling the replies to a batch.
func (s *Server[R]) Replies(b *pipeline.Batch[R], policy RetryPolicy[R], now time.Time) Replies[R] {
	s.logLastingCongestion()
	return Replies[R]{server: s, policy: policy, batch: b, now: now}
}

// RetryIfNeeded schedules a retry of the request if err calls for one, and reports whether it did. If not, err is the
// request's outcome. err must come from Attempt.Classify.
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

// HedgeBatch implements pipeline.User.Hedge. limit returns how many copies of a request may be in flight, or 0 if nobody
// waits for it. submitCopy submits one more copy, with an Attempt from Attempt.Copy. If a request may not be copied, or its
// copy has stalled too, scouts clear the way for the next attempt.
func (s *Server[R]) HedgeBatch(b *pipeline.Batch[R], now time.Time, limit func(R) int, submitCopy func(R)) (next time.Time) {
	needsScouts := false
	for _, r := range b.Requests {
		switch copies, a := limit(r), r.AttemptState(); copies {
		case 0:
		case 1:
			needsScouts = true
		default:
			if a.addCopy(copies) {
				submitCopy(r)
			}
			needsScouts = needsScouts || (!a.Hedge.Answered && a.Hedge.Copies > 2)
		}
	}
	if !needsScouts {
		return time.Time{}
	}
	return s.Scout(b, now)
}
