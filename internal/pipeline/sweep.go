package pipeline

import (
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

// A Sweep recognizes failures that are due to an old connection, and say nothing about the server that a new one would
// reach. Such a failure counts as no attempt, and needs no pause.
//
// After a restart or a failover, the client's idle connections may be closed or lead to a former master. go-redis hands
// them all out before it dials, and drops each when it has failed. It does not say which connection a request used. But
// dropping an old connection leaves the client with fewer than after the previous failure, whereas dialing a new one
// and dropping it does not. That number cannot fall for ever, so a server that keeps failing still gets its pauses.
//
// The zero Sweep is ready for use, also by several goroutines.
type StaleConnDetector struct {
	lastCount atomic.Uint32 // how many connections the client had after the last failure
}

// Try calls send, which uses the client, and reports whether it has failed because of an old connection. The first
// failure cannot be recognized as such. Try is called without the mutex.
func (s *StaleConnDetector) Try(client redis.UniversalClient, send func() error) (stale bool) {
	before := s.lastCount.Load()
	if !MayBeStaleConn(send()) {
		return false
	}
	var left uint32
	for _, pool := range Pools(client) {
		left += pool.TotalConns
	}
	s.lastCount.Store(left)
	return left < before
}

// MayBeStaleConn reports whether an error may be due to an old connection. A time-out does not count, as trying all silent
// connections would take longer than a call may.
func MayBeStaleConn(err error) bool {
	f := protocol.Classify(err)
	return f == protocol.Replica || f == protocol.Unanswered && !protocol.IsTimeout(err)
}
