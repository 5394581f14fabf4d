package redlock

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/quorum"
	"github.com/redislock/redislock/internal/server"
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

func (m *Keeper) contestOf(ln *line) *quorum.Contest {
	if ln.contest == nil {
		ln.contest = quorum.NewContest(len(m.Servers))
	}
	return ln.contest
}

// try has a TryLock compete, which is for a key that nobody waits for: not before those here,
// nor before others who are to come first.
func (m *Keeper) try(l *candidate) {
	ln, now := l.line, time.Now()
	switch {
	case ln.first() != nil, ln.contest != nil && ln.contest.Yield.After(l.AnswerBy()):
		m.witness.Refuse(l.Tenure, fault.ErrNotAcquired)
	case ln.contest != nil && ln.contest.Yield.After(now):
		m.retry(l, ln.contest.Yield)
	default:
		m.campaign(l)
	}
}

// mayBeFree tells whether the first here may get the key without waiting.
func (ln *line) mayBeFree() bool {
	return ln.Holder == nil && ln.first() != nil && (ln.first().ballot == nil || !ln.first().ballot.known)
}

// competeAt returns when the first here is to compete: at once; or when somebody else has
// had the chance to; or, while the key is held here, for the first time after
// holderLook, in case another program has freed it.
func (ln *line) competeAt(now time.Time) time.Time {
	at := now
	if ln.Holder != nil {
		at = now.Add(min(holderLook, max(0, ln.Holder.ValidUntil.Sub(now))))
	}
	if ln.contest != nil && ln.contest.Yield.After(at) {
		at = ln.contest.Yield
	}
	return at
}

// compete has the first here try for the key at the given time, or now.
func (m *Keeper) compete(ln *line, at time.Time) {
	ln.lookAt = time.Time{}
	l, now := ln.first(), time.Now()
	switch {
	case m.Closed || l == nil || l.ballot != nil && l.ballot.vote != nil:
	case at.After(now):
		ln.lookAt = at
		m.setTimer(ln, now)
	default:
		m.campaign(l)
	}
}

// moveUp has the next one compete when the first is about to leave the line.
func (m *Keeper) moveUp(l *candidate) {
	ln := l.line
	switch {
	case l.Try:
		ln.trying--
	case ln.first() == l && l.Next != nil && !m.Closed:
		now := time.Now()
		ln.lookAt = ln.competeAt(now)
		m.setTimer(ln, now)
	}
}

// vacated: the lock is no longer held here. Others who want it come first, so that
// no process keeps a key to itself; without any the next one here follows at
// once, and its claims go along with the release.
func (m *Keeper) vacated(l *candidate) {
	ln := l.line
	if ln.Holder != l.Tenure {
		return
	}
	ln.Holder = nil
	now := time.Now()
	if c := ln.contest; c != nil && now.Sub(c.RivalAt) < rivalMemory {
		ln.Contended = now
		c.Yield = now.Add(c.Spread(now) + c.Delay(now))
	}
	m.compete(ln, ln.competeAt(now))
	m.tidy(ln, now)
}

// polls tells whether the line's first hears of no release, and has to ask for the key
// every so often; not of a subscription that is only just being made.
func (m *Keeper) polls(ln *line, now time.Time) bool {
	c := ln.contest
	return c != nil && c.Polls && m.heard(c) < m.majority &&
		(m.Opts.Keyspace == lock.KeyspaceOff || now.Sub(c.PollAt) > subscribing)
}

// elected: a majority of nodes has the lock's value, and its token.
func (m *Keeper) elected(v *vote, now time.Time) {
	l := v.lock
	b, ln := l.ballot, l.line
	b.rounds, b.splits, b.known = 0, 0, true
	for _, a := range v.Answers {
		if a.Rival != "" && a.Rival != m.ID {
			m.contestOf(ln).RivalAt = now
		}
	}
	if c := ln.contest; c != nil {
		c.Saw(l.Value, &v.Count, now)
		c.Calm()
	}
	validUntil := v.Began.Add(l.TTL - m.Drift(l.TTL))
	switch {
	case m.Stopping:
		l.Abandon(fault.ErrClosed)
	case l.Ctx().Err() != nil:
		l.Abandon(fault.OfContext(l.Ctx(), l.Failure()))
	case now.Before(validUntil):
		b.won = v
		l.Hold(v.Token, validUntil, now)
	case l.Stale < server.MaxAttempts:
		l.Stale++
		m.takeBack(l)
		m.retry(l, now.Add(pipeline.Backoff(int(l.Stale))))
	default:
		l.Abandon(fault.Causes(fault.ErrNotAcquired, fault.ErrLate))
	}
}

// outvoted: the lock got no majority. What it got is given back, and it tries
// again later.
func (m *Keeper) outvoted(v *vote, now time.Time) {
	l := v.lock
	b, ln := l.ballot, l.line
	m.takeBack(l)

	if v.Answered() < m.majority {
		l.SetFailure(v.noMajority())
		if b.rounds++; b.rounds == 1 {
			b.since = v.Began
		}
		if b.barred(m.majority) {
			l.Abandon(fault.Causes(fault.ErrNotAcquired, l.Failure())) // to try again would be in vain
			return
		}
		// With a short TTL four votes are over while a busy machine takes a breath.
		patient := !l.Try && v.HasSilent() && now.Sub(b.since) < quorum.MaxPatience
		tried := b.rounds >= server.MaxAttempts || l.Try && now.Sub(b.since) >= 2*l.TTL/3
		if !b.known && tried && !patient || m.Ended != nil {
			l.Abandon(l.Failure())
			return
		}
		m.retry(l, now.Add(pipeline.Backoff(b.rounds)))
		return
	}
	b.rounds, b.known = 0, true
	ln.Contended = now
	holder, taken := v.Winner()
	if taken {
		ln.Sees(holder, v.LeaseOf(holder), now)
		b.splits = 0
	} else {
		b.splits++
	}
	if l.Try && (taken || b.splits >= maxTrySplits) {
		m.witness.Refuse(l.Tenure, fault.ErrNotAcquired)
		return
	}
	if m.Opts.MaxQueue > 0 && ln.Length > m.Opts.MaxQueue {
		ln.Last.Abandon(fault.ErrQueueFull)
	}
	l.ReportQueued(now)
	c := m.contestOf(ln)
	if m.rivals(v) {
		c.RivalAt = now
	}
	if !ln.watched && !l.Try {
		m.watch(ln)
	}
	if taken {
		c.Saw(holder, &v.Count, now)
	}
	m.retry(l, c.Learn(&v.Count, b.splits, m.heard(c), now))
}

// rivals tells whether anybody but this manager has part in the key.
func (m *Keeper) rivals(v *vote) bool {
	for _, a := range v.Answers {
		if a.Verdict == protocol.No && m.named.Find(v.lock.Key, a.Holder) == nil {
			return true
		}
	}
	return false
}

// heard returns from how many nodes events of the key arrive.
func (m *Keeper) heard(c *quorum.Contest) (n int) {
	for i, hears := range c.Hears {
		if hears && m.Servers[i].events.On {
			n++
		}
	}
	return n
}

// retry has the lock compete again at the given time.
func (m *Keeper) retry(l *candidate, at time.Time) {
	if l.State() != lock.Waiting {
		return
	}
	if !l.Try {
		m.compete(l.line, at)
		return
	}
	time.AfterFunc(time.Until(at), func() {
		m.Mu.Lock()
		defer m.ExitAndSend(context.Background(), lock.MaxUnlock)
		switch {
		case l.State() != lock.Waiting:
		case m.Stopping:
			l.Abandon(fault.ErrClosed)
		default:
			m.campaign(l)
		}
	})
}
