package lock

import (
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/quorum"
)

// A keeper gets keys for locks and gives them back. There are two. With a queueKeeper the
// waiters of all processes stand in one line in Redis; a quorumKeeper asks a majority of
// masters. What differs between them is in these two types, and nobody else asks which it
// is. Whoever calls a method holds m.mu.
type keeper interface {
	enter(l *Lock)                            // the lock is new: have it acquired
	succeed(l, other *Lock) bool              // it may go by the value of one that is not forgotten yet
	leaves(l *Lock)                           // it is about to leave the line here, held or given up
	vacated(l *Lock)                          // it is no longer held
	cleanUp(l *Lock)                          // remove what Redis may have of it, and forget it
	awaited(l *Lock)                          // Unlock waits for that
	extend(o *op)                             // ask for a longer lease
	tooLate(l *Lock, reasons []error) []error // add to why TryLock had no answer in time
	waits(l *Lock) bool                       // the key was found taken, so that it is waited for
	answersSoFar(l *Lock)                     // have l.extras().failure say what was heard of an attempt that is under way
	precursor(l *Lock) *Lock                  // which is not forgotten yet, and went by the same owner value before; or nil
	disclaims(l *Lock)                        // what Redis has of it may be another's from here on
	wantedBy(w protocol.Wanted)               // somebody waits for a key that may be held here

	mayBeFree(ln *line) bool      // the first in the line may get the key without waiting
	tick(ln *line, now time.Time) // the line's timer has run

	shardFor(o *op) *shard            // where a request goes
	suffice(servers int) bool         // locks can be had and released with so many
	away(now time.Time) int           // how many servers are gone that can be done without
	clients() []redis.UniversalClient // of the servers that have all keys: who has a key has it on a majority
}

// A listener does what follows from what a subscription hears, each keeper in its way.
// Whoever calls a method holds m.mu.
type listener interface {
	watchKey(ln *line)                           // have the events of a line's key subscribed to
	leaveKey(ln *line)                           // and no longer
	opened(e *events, channel string) error      // from here on what is sent to the channel arrives
	event(e *events, channel string, frees bool) // something has happened to a key, which may be free
	cut(e *events)                               // nothing arrives any more
}

// terms are the figures by which the keepers differ.
type terms struct {
	drift   time.Duration // what a lease loses beside 1 %
	minTTL  time.Duration
	named   bool   // every lock is found by its value, not only one of the caller's choice
	grants  bool   // waiters are told by messages that they hold the key
	single  bool   // one server has the key: what takes several steps there can be done in one, which nodes of a quorum cannot
	unheard string // what follows where no events arrive, for the log
}

// drift is what a lease of this manager loses.
func (m *Manager) drift(lease time.Duration) time.Duration {
	return clock.Drift(lease) + m.terms.drift
}

type (
	queueKeeper  struct{ *Manager }
	quorumKeeper struct {
		*Manager
		quorum *nodes
	}
)

// keepInLine makes the manager one whose waiters stand in a line in Redis.
func (m *Manager) keepInLine() {
	k := queueKeeper{m}
	m.keeper, m.listener = k, k
	m.sending.Most = pipeline.MaxBatch
	m.terms = terms{
		grants: true, single: true,
		unheard: "keys freed by other programs are noticed when their time to live ends",
	}
}

// keepByMajority makes the manager one of a quorum.
func (m *Manager) keepByMajority(q *nodes) {
	k := quorumKeeper{m, q}
	m.keeper, m.listener = k, k
	m.sending.Most = maxVotes
	m.terms = terms{
		drift: quorumDrift, minTTL: minQuorumTTL, named: true,
		unheard: "a key that others hold is asked for several times a second",
	}
}

func (m queueKeeper) enter(l *Lock) {
	switch {
	case m.takeUp(l):
	case l.options.Steals != "":
		m.steal(l)
	case l.try && l.line.seemsFree(l.began) && l.options.resumes == "":
		m.claim(l)
	case l.try:
		m.sendAcquire(&op{kind: opAcquire, lock: l})
	default:
		if l.line.unsent == nil {
			l.line.unsent = l
		}
		m.pump(l.line, l.began)
	}
}

func (m queueKeeper) succeed(_, _ *Lock) bool  { return false }
func (m queueKeeper) leaves(*Lock)             {}
func (m queueKeeper) vacated(*Lock)            {}
func (m queueKeeper) awaited(*Lock)            {}
func (m queueKeeper) extend(o *op)             { m.submit(o) }
func (m queueKeeper) mayBeFree(ln *line) bool  { return ln.claiming }
func (m queueKeeper) shardFor(o *op) *shard    { return m.shardOf(o.slot()) }
func (m queueKeeper) suffice(servers int) bool { return servers == len(m.shards) }
func (m queueKeeper) away(time.Time) int       { return 0 }
func (m queueKeeper) waits(l *Lock) bool       { return l.joined }
func (m queueKeeper) answersSoFar(*Lock)       {}
func (m queueKeeper) precursor(*Lock) *Lock    { return nil }
func (m queueKeeper) disclaims(*Lock)          {}

func (m queueKeeper) tooLate(l *Lock, reasons []error) []error {
	if l.ttl <= maxTry { // a grant comes too late
		reasons = append([]error{ErrNotAcquired}, reasons...)
	}
	return m.orFar(l, reasons)
}

func (m queueKeeper) watchKey(ln *line) {
	if at := ln.slot.at; at != nil {
		at.events.watch(ln)
	}
}

func (m queueKeeper) leaveKey(ln *line) {
	if at := ln.slot.at; at != nil {
		at.events.unwatch(ln)
	}
}

func (m queueKeeper) event(e *events, channel string, frees bool) {
	if frees {
		e.look(channel)
	} else {
		e.heardNoise(channel, time.Now())
	}
}

func (m queueKeeper) cut(*events) {}

func (m quorumKeeper) cleanUp(l *Lock)                          { m.wipe(l) }
func (m quorumKeeper) extend(o *op)                             { m.voteOnExtension(o) }
func (m quorumKeeper) tooLate(_ *Lock, reasons []error) []error { return reasons }
func (m quorumKeeper) mayBeFree(ln *line) bool                  { return ln.mayBeFree() }
func (m quorumKeeper) shardFor(o *op) *shard                    { return m.shards[o.node] }
func (m quorumKeeper) suffice(servers int) bool                 { return servers >= m.quorum.majority }

func (m quorumKeeper) waits(l *Lock) bool { return l.ballot != nil && l.ballot.known }

func (m quorumKeeper) answersSoFar(l *Lock) {
	if l.ballot != nil && l.ballot.vote != nil {
		l.setExtras().failure = l.ballot.vote.noMajority()
	}
}

func (m quorumKeeper) away(now time.Time) (nodes int) {
	for _, node := range m.shards {
		if node.IsAway(now, quorum.MaxTimeout) {
			nodes++
		}
	}
	return nodes
}

func (m quorumKeeper) leaves(l *Lock) {
	if l.state == held {
		l.line.holder = l
	}
	m.moveUp(l)
}

func (m quorumKeeper) tick(ln *line, now time.Time) {
	if now.Before(ln.lookAt) {
		m.setTimer(ln, now)
	} else if !ln.lookAt.IsZero() {
		m.compete(ln, now)
	}
}

func (m quorumKeeper) watchKey(ln *line) {
	for _, s := range m.shards {
		s.events.watch(ln)
		s.events.Start()
	}
}

func (m quorumKeeper) leaveKey(ln *line) {
	for _, s := range m.shards {
		s.events.unwatch(ln)
	}
}

func (m quorumKeeper) opened(e *events, channel string) error {
	m.watching(e, channel)
	return nil
}

func (m quorumKeeper) event(e *events, channel string, frees bool) {
	if frees {
		m.freed(e, channel)
	}
}

func (m quorumKeeper) cut(e *events) { m.deaf(e) }
