package pipeline

import (
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/protocol"
)

// A staleConnDetector recognizes failures that are due to a stale connection. Such a failure says nothing about the
// server that a new connection would reach, so it does not count as an attempt, and needs no backoff.
//
// After a restart or a failover, the client's idle connections may be closed or lead to a former master. go-redis uses
// all of them before it dials, drops each one that fails, and does not say which connection a request used. But dropping
// a stale connection leaves the client with fewer connections than after the previous failure, whereas dialing a new one
// and dropping it does not. The count cannot fall for ever, so a server that keeps failing still causes a backoff.
//
// The zero staleConnDetector is ready for use, and is safe for concurrent use.
type staleConnDetector struct {
	lastCount atomic.Uint32 // how many connections the client had after the last failure
}

// isStale reports whether a request has failed because of a stale connection, given lastCount from before it was sent. The
// first failure is never recognized as stale. isStale is called without the mutex.
func (s *staleConnDetector) isStale(client redis.UniversalClient, before uint32, err error) bool {
	if !mayBeStaleConn(err) {
		return false
	}
	var left uint32
	for _, pool := range goredis.Pools(client) {
		left += pool.TotalConns
	}
	s.lastCount.Store(left)
	return left < before
}

// mayBeStaleConn reports whether an error may be due to a stale connection. A timeout does not count, as trying all
// unresponsive connections would take too long.
func mayBeStaleConn(err error) bool {
	f := protocol.Classify(err)
	return f == protocol.Replica || (f == protocol.Unanswered && !protocol.IsTimeout(err))
}
