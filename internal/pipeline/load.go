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

	// A slow spell begins with congestion, and ends with it or as soon as half of its replies were fast.
	spellBegan time.Time
	spellLead  int // its slow replies less its fast ones; 0 outside a spell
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
	switch slow := min(max(2*roundTrip, minSlowReply), maxSlowReply); {
	case took <= slow:
		l.spellLead = max(0, l.spellLead-1)
	case sent.Before(l.slowAt): // one hiccup delays all requests in flight, so only the first of them counts
	case sent.Sub(l.slowAt) >= congestionMemory:
		l.slowAt, l.spellLead = now, 0
	default:
		l.slowAt, l.congestedUntil = now, now.Add(congestionMemory)
		if l.spellLead == 0 {
			l.spellBegan = now
		}
		l.spellLead++
	}
}

// takeLongSpell reports whether a slow spell has outlasted congestionMemory, which a few late replies do not. It ends such a spell.
func (l *load) takeLongSpell() bool {
	if l.spellLead == 0 || l.slowAt.Sub(l.spellBegan) < congestionMemory {
		return false
	}
	l.spellLead = 0
	return true
}

// age returns the time since the newest reply.
func (l *load) age() time.Duration { return time.Since(l.newestSent) - l.newest }
