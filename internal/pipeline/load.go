package pipeline

import (
	"time"

	"github.com/redislock/redislock/internal/congestion"
)

const (
	// A reply is slow if it takes two round trips, kept between minSlowReply and maxSlowReply. The upper bound is for
	// congestion that has lasted so long that the round trip seems long too.
	minSlowReply = congestion.SlowReply
	maxSlowReply = 500 * time.Millisecond

	// congestionMemory is how long a slow reply counts. Fast ones do not end that time: a server that is held to a share
	// of a CPU answers fast until it has used that up.
	congestionMemory = 3 * time.Second
)

// A load shows how busy a server is, by its latest replies.
type load struct {
	newest     time.Duration // how long the reply to the newest answered request took
	newestSent time.Time     // when that request was written

	lag            time.Duration // like newest, but of a request that waited for no replica
	slowAt         time.Time     // when the latest slow reply came
	congestedUntil time.Time
}

// observe records how long a reply took, at a server with the given round trip. blocked says that the request ended with WAIT.
func (l *load) observe(took, roundTrip time.Duration, blocked bool, now time.Time) {
	sent := now.Add(-took)
	if sent.Before(l.newestSent) {
		return // a reply that a later request has overtaken shows a slow connection, not a busy server
	}
	l.newest, l.newestSent = took, sent
	if blocked {
		return // a lagging replica is no congestion; releases and extensions still show a real one
	}
	l.lag = took
	// One hiccup delays all requests in flight, so only the first of them counts.
	if slow := min(max(2*roundTrip, minSlowReply), maxSlowReply); took <= slow || sent.Before(l.slowAt) {
		return
	}
	if sent.Sub(l.slowAt) < congestionMemory {
		l.congestedUntil = now.Add(congestionMemory)
	}
	l.slowAt = now
}

// age returns the time since the newest reply.
func (l *load) age() time.Duration { return time.Since(l.newestSent) - l.newest }
