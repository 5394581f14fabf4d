package server

import (
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// A Request is a pipeline request with retry state: its type embeds a pipeline.Entry and an Attempt.
type Request[R any] interface {
	pipeline.Request[R]
	AttemptState() *Attempt
}

// A Server is one Redis, its pipeline, and what the manager has learned about it. It is guarded by the manager's mutex.
type Server[R Request[R]] struct {
	pipeline.Server[R]

	Client redis.UniversalClient // follows redirections
	Node   redis.UniversalClient // connects to this server alone; nil while the server is unknown

	Loaded     protocol.Loaded
	Clock      clock.Server
	ClockSince time.Time // replies to requests sent before this time are not used to read the clock

	base         *base.Base
	clientClosed bool      // the client was closed
	loggedAt     time.Time // when a persistent failure was last logged
}

// Init prepares an empty server.
func (s *Server[R]) Init(b *base.Base, d *pipeline.Dispatcher, budget *pipeline.Budget, user pipeline.User[R], client, node redis.UniversalClient) {
	s.base, s.Client, s.Node = b, client, node
	s.Server.Init(d, budget, user, client, node)
}

// MarkClientClosed records that the client was closed.
func (s *Server[R]) MarkClientClosed() { s.clientClosed = true }

// ForgetScripts makes the next call of each script send its text.
func (s *Server[R]) ForgetScripts() { s.Loaded = protocol.Loaded{} }

// HasEnded reports whether the client was closed.
func (s *Server[R]) HasEnded() bool { return s.clientClosed }

// HasPostponed reports whether a request that the server has refused is to be sent again.
func (s *Server[R]) HasPostponed() bool {
	others := s.Backlog()
	for _, b := range s.InFlight() {
		others += len(b.Requests)
	}
	return s.Requests() > others
}

// Unanswered counts the relevant requests in flight of which no copy was answered.
func (s *Server[R]) Unanswered(relevant func(R) bool) (n int) {
	for _, b := range s.InFlight() {
		for _, o := range b.Requests {
			if o.AttemptState().NoCopyAnswered() && relevant(o) {
				n++
			}
		}
	}
	return n
}

// ForgetClock drops what is known about the clock, because another server may answer from now on.
func (s *Server[R]) ForgetClock() { s.Clock, s.ClockSince = clock.Server{}, time.Now() }

// ReadClock records a reading of the server's clock, and reports whether it contradicts the earlier readings.
func (s *Server[R]) ReadClock(sent, received time.Time, server time.Duration) (contradicts bool) {
	if sent.Before(s.ClockSince) {
		return false
	}
	contradicts = s.Clock.Contradicts(sent, received, server)
	if contradicts {
		s.ForgetClock() // another server answers now, or its clock was set
	}
	s.Clock.Observe(sent, received, server)
	return contradicts
}

// RecordFailure counts a failed attempt, unless a stale connection caused it. It reports whether Redis may have run the
// request despite the failure.
func (s *Server[R]) RecordFailure(a *Attempt, b *pipeline.Batch[R], err error, now time.Time) (mayHaveRun bool) {
	s.logPersistentFailure(a, err, now)
	if !b.StaleConn {
		a.Attempts++
	}
	return a.Failure.MayHaveRun() && b.WasWritten() // a client's limiter may have refused to send the batch
}

// MayBeReplaced reports whether an error suggests that another server answers at the address from now on.
func MayBeReplaced(err error) bool {
	switch protocol.Classify(err) {
	case protocol.Recovering, protocol.Replica, protocol.Unsent, protocol.Unanswered, protocol.ClientClosed:
		code, _ := protocol.ParseErrorReply(err)
		return code != "TRYAGAIN" // the slot is about to move, and has not moved yet
	}
	return false
}

// IsClusterError reports whether an error shows that the server is part of a cluster.
func IsClusterError(err error) bool {
	if err == nil {
		return false
	}
	code, _ := protocol.ParseErrorReply(err)
	return code == "MOVED" || code == "ASK" || code == "CROSSSLOT"
}

const (
	// logFailureAfter is how long a request must keep failing before it is logged.
	logFailureAfter    = 2500 * time.Millisecond
	logFailureInterval = time.Minute
)

// logPersistentFailure records the failure of a request that may still succeed, and logs it after logFailureAfter.
func (s *Server[R]) logPersistentFailure(a *Attempt, err error, now time.Time) {
	if a.Since.IsZero() {
		a.Since = now
	}
	if now.Sub(a.Since) < logFailureAfter || now.Sub(s.loggedAt) < logFailureInterval {
		return
	}
	s.loggedAt = now
	s.base.Warn("requests are not served, and are sent again", "error", err,
		"for", now.Sub(a.Since).Round(100*time.Millisecond), "waiting for", a.Failure.WaitingFor())
}

// logLastingCongestion tells the operator of congestion that does not end by itself.
func (s *Server[R]) logLastingCongestion() {
	if !s.RTT().TakeLastingCongestion() {
		return
	}
	args := []any{"latest took", time.Duration(s.RTT().Lag()).Round(time.Millisecond)}
	if c, ok := s.Node.(*redis.Client); ok && !goredis.IsSentinel(c.Options()) {
		args = append(args, "server", c.Options().Addr)
	}
	s.base.WarnSeldom("Redis seems congested: its replies stay slow, so optional requests are left out", args...)
}
