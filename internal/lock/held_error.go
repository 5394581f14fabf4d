package lock

import (
	"errors"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// Whoever does not get a key that another has is told who that is. The caller of everything here
// holds m.mu.

const (
	// maxTelling is for how long a call that has failed waits to be told why.
	maxTelling = 100 * time.Millisecond

	// freshFor is how long a holder that was seen is taken for the holder still.
	freshFor = 10 * time.Millisecond
)

// A sighting is who had a key when Redis last said so.
type sighting struct {
	holder string        // the owner value; empty: none was seen
	lease  time.Duration // that was left to it; negative: without end
	at     time.Time
}

func (ln *line) sees(holder string, lease time.Duration, now time.Time) {
	if holder != "" {
		if ln.sighting == nil {
			ln.sighting = new(sighting)
		}
		*ln.sighting = sighting{holder, lease, now}
	}
}

func (ln *line) seen() sighting {
	if ln.sighting == nil {
		return sighting{}
	}
	return *ln.sighting
}

// miss has a lock give up because its context or its time to wait has ended, and its turn has not
// come. If the key is known to be taken, it is told who has it.
func (m *Manager) miss(l *Lock, reason error) {
	switch ln := l.line; {
	case l.extras().refusal != nil: // it was about to be told why it fails
		m.abandon(l, l.extras().refusal)
	case l.try, ln.contended.IsZero() && ln.holder == nil:
		m.abandon(l, reason)
	default:
		m.refuse(l, reason)
	}
}

// refuse has a lock fail because another has the key. Redis is asked first who that is, unless it
// has just said so: meanwhile the lock waits on, and may be granted. Nothing is asked where the
// context has ended: the call returns at once then, and with it perhaps a thousand others. Nor for
// one of several keys, as the call has others meanwhile that it cannot use.
func (m *Manager) refuse(l *Lock, reason error) {
	now := time.Now()
	m.unlocking.locks.remove(l) // it has had its answer in time
	l.setExtras().refusal = causes(reason, NewHeldError(m.seenIn(l.line, now), l.place()))
	if m.closed || l.ctx.Err() != nil || l.try && (l.part || m.isFresh(l.line, now)) {
		m.abandon(l, l.extras().refusal)
		return
	}
	limit := maxTelling
	if l.try {
		limit = min(limit, l.answerBy().Sub(now)) // TryLock takes no longer than its TTL
	}
	overdue := time.AfterFunc(limit, func() {
		m.mu.Lock()
		defer m.exit()
		if l.state == waiting {
			m.abandon(l, l.extras().refusal)
		}
	})
	m.desk.Ask(l.key, !l.try, func(info inspect.Info, err error) {
		overdue.Stop()
		if l.state != waiting {
			return
		}
		if err == nil {
			place := l.placeIn(info.Queue)
			info.Queue = nil
			l.setExtras().refusal = causes(reason, NewHeldError(info, place))
		}
		m.abandon(l, l.extras().refusal)
	})
}

// IsRefused tells a TryLock that has found the key taken, and has failed for nothing else. The caller does not hold m.mu.
func (l *Lock) IsRefused() bool {
	l.manager.mu.Lock()
	defer l.manager.mu.Unlock()
	refusal := l.extras().refusal
	return refusal != nil && l.reason == refusal && errors.Is(l.reason, ErrNotAcquired) //nolint:errorlint // it is that very one
}

// isFresh tells that there is no more to be learnt of who holds the key than is known.
func (m *Manager) isFresh(ln *line, now time.Time) bool {
	seen := ln.seen()
	if seen.holder == "" || now.Sub(seen.at) > freshFor {
		return false
	}
	s := protocol.Standing{Holder: seen.holder}
	manager, _, ok := ownvalue.Parse(s.Holder)
	return !ok && !s.IsShared() || ok && m.desk.Knows(manager, now)
}

// seenIn returns what is known here of how things stand with a key.
func (m *Manager) seenIn(ln *line, now time.Time) inspect.Info {
	info := inspect.Info{Key: ln.key, QueueLen: ln.length, At: now}
	if s := ln.seen(); s.holder != "" {
		left := s.lease
		if left >= 0 {
			left = max(0, left-now.Sub(s.at))
		}
		standing := m.desk.InfoOf(ln.key, protocol.Standing{Held: true, Holder: s.holder, Lease: left})
		info.Mode, info.Holders, info.At = standing.Mode, standing.Holders, s.at
	}
	return info
}

// place returns which place a waiter has among those here; one more than are counted, if there
// are more before it.
func (l *Lock) place() int {
	if l.try {
		return 0
	}
	if l.isFollowing() {
		return int(l.cohortAt) + 1 - l.cohort.held()
	}
	n := 1
	for before := l.inRedis().prev; before != nil && n <= inspect.MaxParties; before = before.prev {
		n++
	}
	return n
}

// placeIn returns which place a waiter has in the line of all processes, of which the first
// are given.
func (l *Lock) placeIn(queue []inspect.Party) int {
	score := l.inRedis().score
	if l.try || score == 0 || len(queue) == 0 || l.isFollowing() {
		return l.place()
	}
	joined := time.UnixMicro(score)
	before := slices.IndexFunc(queue, func(p inspect.Party) bool { return !p.Since.Before(joined) })
	if before < 0 {
		before = len(queue)
	}
	return before + 1
}
