package lock

import (
	"context"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/quorum"
)

// Waiting in a quorum. There is no queue in Redis: a majority of nodes cannot move
// one on in one step. Callers of a manager stand in its line, and the first of
// them competes with those of other managers.

const (
	// holderLook is how long the next one waits for one of its own manager before it
	// tries all the same, and has the key watched.
	holderLook = 100 * time.Millisecond

	// rivalMemory is how long others are thought to want the key after they were last
	// seen to: they try once a second at least.
	rivalMemory = 2500 * time.Millisecond

	// subscribing is how long the subscription to a key's events may take to be made. Only
	// who hears of no release for longer has the others go slowly for his sake.
	subscribing = 250 * time.Millisecond

	// maxTrySplits is after how many votes that nobody has won TryLock gives up.
	maxTrySplits = 3
)

func (m quorumKeeper) contestOf(ln *line) *quorum.Contest {
	if ln.contest == nil {
		ln.contest = quorum.NewContest(len(m.shards))
	}
	return ln.contest
}

// enter puts a new lock on its way. The caller holds m.mu, as for all here.
func (m quorumKeeper) enter(l *Lock) {
	switch {
	case l.try:
		l.line.trying++
		m.try(l)
	case l.line.first == l:
		m.compete(l.line, l.line.turn(time.Now()))
	}
}

// try has a TryLock compete, which is for a key that nobody waits for: not before those here,
// nor before others who are to come first.
func (m quorumKeeper) try(l *Lock) {
	ln, now := l.line, time.Now()
	switch {
	case ln.first != nil, ln.contest != nil && ln.contest.Yield.After(l.answerBy()):
		m.refuse(l, ErrNotAcquired)
	case ln.contest != nil && ln.contest.Yield.After(now):
		m.retry(l, ln.contest.Yield)
	default:
		m.campaign(l)
	}
}

// wantedBy takes in that another manager waits for a key.
func (m quorumKeeper) wantedBy(w protocol.Wanted) {
	if ln := m.slotOf(w.Key).lines[w.Key]; ln != nil && ln.holder != nil && slices.Contains(w.Locks, ln.holder.seq) {
		m.isContended(ln.holder)
	}
}

// whoHolds returns for the log who has the key of a quorum, as far as is known here.
func (ln *line) whoHolds(now time.Time) (args []any) {
	if c := ln.contest; ln.holder != nil {
		args = []any{"holder", ownvalue.ID(ln.holder.value)}
	} else if c != nil && c.Holder != "" {
		args = []any{"holder", ownvalue.ID(c.Holder), "held for at least", now.Sub(c.Since).Round(time.Millisecond)}
	}
	return args
}

// mayBeFree tells whether the first here may get the key without waiting.
func (ln *line) mayBeFree() bool {
	return ln.holder == nil && ln.first != nil && (ln.first.ballot == nil || !ln.first.ballot.known)
}

// turn returns when the first here is to compete: at once; or when somebody else has
// had the chance to; or, while the key is held here, for the first time after
// holderLook, in case another program has freed it.
func (ln *line) turn(now time.Time) time.Time {
	at := now
	if ln.holder != nil {
		at = now.Add(min(holderLook, max(0, ln.holder.validUntil.Sub(now))))
	}
	if ln.contest != nil && ln.contest.Yield.After(at) {
		at = ln.contest.Yield
	}
	return at
}

// compete has the first here try for the key at the given time, or now.
func (m quorumKeeper) compete(ln *line, at time.Time) {
	ln.lookAt = time.Time{}
	l, now := ln.first, time.Now()
	switch {
	case m.closed || l == nil || l.ballot != nil && l.ballot.vote != nil:
	case at.After(now):
		ln.lookAt = at
		m.setTimer(ln, now)
	default:
		m.campaign(l)
	}
}

// moveUp has the next one compete when the first is about to leave the line.
func (m quorumKeeper) moveUp(l *Lock) {
	ln := l.line
	switch {
	case l.try:
		ln.trying--
	case ln.first == l && l.next != nil && !m.closed:
		now := time.Now()
		ln.lookAt = ln.turn(now)
		m.setTimer(ln, now)
	}
}

// vacated: the lock is no longer held here. Others who want it come first, so that
// no process keeps a key to itself; without any the next one here follows at
// once, and its claims go along with the release.
func (m quorumKeeper) vacated(l *Lock) {
	ln := l.line
	if ln.holder != l {
		return
	}
	ln.holder = nil
	now := time.Now()
	if c := ln.contest; c != nil && now.Sub(c.RivalAt) < rivalMemory {
		ln.contended = now
		c.Yield = now.Add(c.Spread(now) + c.Delay(now))
	}
	m.compete(ln, ln.turn(now))
	m.tidy(ln, now)
}

// polls tells whether the line's first hears of no release, and has to ask for the key
// every so often; not of a subscription that is only just being made.
func (m quorumKeeper) polls(ln *line, now time.Time) bool {
	c := ln.contest
	return c != nil && c.Polls && m.heard(c) < m.quorum.majority &&
		(m.opts.Keyspace == KeyspaceOff || now.Sub(c.PollAt) > subscribing)
}

// elected: a majority of nodes has the lock's value, and its token.
func (m quorumKeeper) elected(v *vote, now time.Time) {
	l := v.lock
	b, ln := l.ballot, l.line
	b.rounds, b.splits, b.known = 0, 0, true
	for _, a := range v.Answers {
		if a.Rival != "" && a.Rival != m.id {
			m.contestOf(ln).RivalAt = now
		}
	}
	if c := ln.contest; c != nil {
		c.Saw(l.value, &v.Count, now)
		c.Calm()
	}
	validUntil := v.Began.Add(l.ttl - m.drift(l.ttl))
	switch {
	case m.stopping:
		m.abandon(l, ErrClosed)
	case l.ctx.Err() != nil:
		m.abandon(l, ContextError(l.ctx, l.extras().failure))
	case now.Before(validUntil):
		b.won = v
		m.hold(l, v.Token, validUntil, now)
	case l.stale < maxAttempts:
		l.stale++
		m.takeBack(l)
		m.retry(l, now.Add(pipeline.Backoff(int(l.stale))))
	default:
		m.abandon(l, causes(ErrNotAcquired, errLate))
	}
}

// outvoted: the lock got no majority. What it got is given back, and it tries
// again later.
func (m quorumKeeper) outvoted(v *vote, now time.Time) {
	l := v.lock
	b, ln := l.ballot, l.line
	m.takeBack(l)

	if v.Answered() < m.quorum.majority {
		l.setExtras().failure = v.noMajority()
		if b.rounds++; b.rounds == 1 {
			b.since = v.Began
		}
		if b.barred(m.quorum.majority) {
			m.abandon(l, causes(ErrNotAcquired, l.extras().failure)) // to try again would be in vain
			return
		}
		// With a short TTL four votes are over while a busy machine takes a breath.
		patient := !l.try && v.HasSilent() && now.Sub(b.since) < quorum.MaxPatience
		tried := b.rounds >= maxAttempts || l.try && now.Sub(b.since) >= 2*l.ttl/3
		if !b.known && tried && !patient || m.ended != nil {
			m.abandon(l, l.extras().failure)
			return
		}
		m.retry(l, now.Add(pipeline.Backoff(b.rounds)))
		return
	}
	b.rounds, b.known = 0, true
	ln.contended = now
	holder, taken := v.Winner()
	if taken {
		ln.sees(holder, v.LeaseOf(holder), now)
		b.splits = 0
	} else {
		b.splits++
	}
	if l.try && (taken || b.splits >= maxTrySplits) {
		m.refuse(l, ErrNotAcquired)
		return
	}
	if m.opts.MaxQueue > 0 && ln.length > m.opts.MaxQueue {
		m.abandon(ln.last, ErrQueueFull)
	}
	m.reportQueued(l, now)
	c := m.contestOf(ln)
	if m.rivals(v) {
		c.RivalAt = now
	}
	if !ln.watched && !l.try {
		m.watch(ln)
	}
	if taken {
		c.Saw(holder, &v.Count, now)
	}
	m.retry(l, c.Learn(&v.Count, b.splits, m.heard(c), now))
}

// rivals tells whether anybody but this manager has part in the key.
func (m quorumKeeper) rivals(v *vote) bool {
	for _, a := range v.Answers {
		if a.Verdict == protocol.No && m.named[[2]string{v.lock.key, a.Holder}] == nil {
			return true
		}
	}
	return false
}

// heard returns from how many nodes events of the key arrive.
func (m quorumKeeper) heard(c *quorum.Contest) (n int) {
	for i, hears := range c.Hears {
		if hears && m.shards[i].events.on {
			n++
		}
	}
	return n
}

// retry has the lock compete again at the given time.
func (m quorumKeeper) retry(l *Lock, at time.Time) {
	if l.state != waiting {
		return
	}
	if !l.try {
		m.compete(l.line, at)
		return
	}
	time.AfterFunc(time.Until(at), func() {
		m.mu.Lock()
		defer m.exitUnlock(context.Background(), maxUnlock)
		switch {
		case l.state != waiting:
		case m.stopping:
			m.abandon(l, ErrClosed)
		default:
			m.campaign(l)
		}
	})
}

// watching: from here on events of the channel arrive. Those before may have been
// missed.
func (m quorumKeeper) watching(e *events, channel string) {
	ln := e.watched[channel]
	if ln == nil || m.closed {
		return
	}
	c := m.contestOf(ln)
	c.Hears[slices.Index(m.shards, e.s)] = true
	if m.heard(c) != m.quorum.majority || ln.first == nil {
		return
	}
	if b := ln.first.ballot; b != nil && b.vote != nil {
		c.Again = true
	} else {
		m.compete(ln, time.Now())
	}
}

// deaf: no events arrive any more.
func (m quorumKeeper) deaf(e *events) {
	node := slices.Index(m.shards, e.s)
	for _, ln := range e.watched {
		if ln.contest != nil {
			ln.contest.Hears[node] = false
		}
	}
}

// freed takes in an event that says that the key is free on a node. Only a
// majority of nodes wakes the first here, and after a random delay: all other
// managers have heard it too.
func (m quorumKeeper) freed(e *events, channel string) {
	ln := e.watched[channel]
	if ln == nil || m.closed {
		return
	}
	now := time.Now()
	c, node := m.contestOf(ln), slices.Index(m.shards, e.s)
	c.FreeAt[node], c.FreedAt[node] = now, now
	if ln.first == nil || ln.lookAt.IsZero() || ln.lookAt.Sub(now) <= c.Spread(now) || c.Yield.After(now) {
		return // voting, or about to, or after the others
	}
	if free := c.MajorityFree(m.quorum.majority); !free.IsZero() && !free.After(now) {
		m.compete(ln, now.Add(c.Delay(now)))
	}
}
