package redlock

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/quorum"
	"github.com/redislock/redislock/internal/server"
)

// This file implements waiting in a quorum. There is no queue in Redis, because a majority of nodes cannot advance one
// atomically. A manager's callers stand in its line, and the first of them competes with other managers.

const (
	// localHolderWait is how long the next waiter waits for a holder of its own manager before it competes anyway and starts
	// to watch the key.
	localHolderWait = 100 * time.Millisecond

	// rivalMemory is how long other managers are assumed to want the key after they were last seen. They try at least
	// once a second.
	rivalMemory = 2500 * time.Millisecond

	// subscribing is how long it may take to subscribe to a key's events. A waiter makes the others slow down for it
	// only if it cannot hear releases for longer than that.
	subscribing = 250 * time.Millisecond
)

func (be *Backend) contestOf(ln *line) *quorum.Contest {
	if ln.contest == nil {
		ln.contest = quorum.NewContest(len(be.Servers), be.Opts.Poll)
	}
	return ln.contest
}

// try lets a TryLock compete for a key that nobody waits for. It overtakes neither local waiters nor other managers
// whose turn it is, but gives those no more than half of its time.
func (be *Backend) try(cand *candidate) {
	ln, now := cand.line, time.Now()
	switch {
	case ln.first() != nil && ln.Holder == nil && ln.first().ballot.isStuck(now):
		cand.Abandon(ln.first().Failure())
	case ln.first() != nil:
		be.notifier.Refuse(cand.Lease, errs.ErrNotAcquired)
	case ln.contest != nil && ln.contest.Yield.After(now):
		be.retry(cand, now.Add(min(ln.contest.Yield.Sub(now), cand.AnswerBy().Sub(now)/2)))
	default:
		be.campaign(cand)
	}
}

// mayBeFree reports whether the first waiter may get the key without waiting.
func (ln *line) mayBeFree() bool {
	return ln.Holder == nil && ln.first() != nil && (ln.first().ballot == nil || !ln.first().ballot.known)
}

// competeAt returns when the first waiter should compete: at once, or after another manager has had its chance. While
// the key is held here, it first competes after localHolderWait, in case another program has freed the key.
func (ln *line) competeAt(now time.Time) time.Time {
	at := now
	if ln.Holder != nil {
		at = now.Add(min(localHolderWait, max(0, ln.Holder.ValidUntil.Sub(now))))
	}
	if ln.contest != nil && ln.contest.Yield.After(at) {
		at = ln.contest.Yield
	}
	return at
}

// compete makes the first waiter try for the key at the given time, or now.
func (be *Backend) compete(ln *line, at time.Time) {
	ln.voteAt, ln.wokenFrom = time.Time{}, time.Time{}
	cand, now := ln.first(), time.Now()
	if c := ln.contest; c != nil && c.Interval > 0 && !at.After(now) {
		at = now.Add(c.Turns.Pause(c.Interval, be.heard(c) >= be.majority, now))
	}
	switch {
	case be.Closed() || cand == nil || cand.unnamed || cand.ballot != nil && cand.ballot.vote != nil:
	case at.After(now):
		ln.voteAt = at
		be.setTimer(ln, now)
	default:
		be.campaign(cand)
	}
}

// PollNow lets the first waiter compete without waiting for its timer.
func (cand *candidate) PollNow() {
	if ln := cand.line; ln.Holder == nil {
		ln.backend.compete(ln, ln.competeAt(time.Now()))
	}
}

// moveUp lets the next waiter compete when the first is about to leave the line.
func (be *Backend) moveUp(cand *candidate) {
	ln := cand.line
	switch {
	case cand.Try:
		ln.trying--
	case ln.first() == cand && cand.Next != nil && !be.Closed():
		now := time.Now()
		ln.voteAt = ln.competeAt(now)
		be.setTimer(ln, now)
	}
}

// vacated is called when the lock is no longer held here. Once this manager's turn is over, others that want the key come
// first, so that no process keeps it to itself. Otherwise the next waiter follows at once, and its claims go along with
// the release.
func (be *Backend) vacated(cand *candidate) {
	ln := cand.line
	if ln.Holder != cand.Lease {
		return
	}
	ln.SetHolder(nil)
	now := time.Now()
	if c := ln.contest; c != nil && now.Sub(c.RivalAt) < rivalMemory {
		ln.FoundTaken(now)
		if ln.first() == nil || !c.HasTurn(now) {
			c.GiveWay(now)
		}
	}
	be.compete(ln, ln.competeAt(now))
	be.dropIfIdle(ln, now)
}

// polls reports whether the first waiter cannot hear releases and has to poll for the key. It reports false while a
// subscription is only just being made.
func (be *Backend) polls(ln *line, now time.Time) bool {
	c := ln.contest
	return c != nil && c.Polls && be.heard(c) < be.majority &&
		(be.Opts.Keyspace == lock.KeyspaceOff || now.Sub(c.PollAt) > subscribing)
}

// elected is called when a majority of nodes has the lock's owner value and token.
func (be *Backend) elected(v *vote, now time.Time) {
	cand := v.candidate
	b, ln := cand.ballot, cand.line
	b.rounds, b.splits, b.known = 0, 0, true
	ln.wasAnswered()
	for _, a := range v.Answers {
		if a.Rival != "" && a.Rival != be.ID {
			be.contestOf(ln).SawRival(now)
		}
	}
	if c := ln.contest; c != nil {
		be.saw(c, cand.Value, v, now)
		c.Calm()
		c.Won(now)
	}
	validUntil := v.Began.Add(cand.TTL - be.Drift(cand.TTL))
	switch {
	case be.Stopping():
		cand.Abandon(errs.ErrClosed)
	case cand.Ctx().Err() != nil:
		cand.Abandon(errs.FromContext(cand.Ctx(), cand.Failure()))
	case now.Before(validUntil):
		b.won = v
		cand.Hold(v.Token, validUntil, now)
		be.track(cand)
		be.sampleSoon()
	case cand.LateGrants() < server.MaxAttempts:
		cand.CountLateGrant()
		be.releaseAll(cand)
		be.retry(cand, now.Add(pipeline.Backoff(cand.LateGrants())))
	default:
		cand.Abandon(errs.Causes(errs.ErrNotAcquired, errs.ErrLate))
	}
}

// outvoted is called when the lock got no majority. The lock releases the nodes that it won, and tries again later.
func (be *Backend) outvoted(v *vote, now time.Time) {
	cand := v.candidate
	b, ln := cand.ballot, cand.line
	be.releaseAll(cand)

	if v.Answered() < be.majority {
		cand.SetFailure(v.noMajority())
		if b.rounds == 0 {
			b.since = v.Began
		}
		if b.rounds == 0 || !v.swept {
			b.rounds++
		}
		if b.lacksMajority(be.majority) {
			cand.Abandon(errs.Causes(errs.ErrNotAcquired, cand.Failure())) // to try again would be in vain
			return
		}
		// With a short TTL, four votes can pass during one brief stall of a busy machine.
		patient := !cand.Try && v.HasSilent() && now.Sub(b.since) < quorum.MaxPatience
		tried := b.rounds >= server.MaxAttempts || cand.Try && now.Sub(b.since) >= 2*cand.TTL/3
		if !b.known && tried && !patient || be.Ended != nil {
			cand.giveUp(v.HasSilent())
			return
		}
		be.retry(cand, now.Add(pipeline.Backoff(b.rounds)))
		return
	}
	b.rounds, b.known = 0, true
	ln.wasAnswered()
	holder, taken := v.Winner()
	if taken {
		ln.FoundTaken(now)
		ln.Sees(holder, v.LeaseOf(holder), now)
		b.splits = 0
		if cand.Failure() != nil {
			cand.SetFailure(nil)
		}
	} else {
		cand.nobodyWon(v, now)
	}
	if cand.Try && (taken || ln.Holder != nil) {
		be.notifier.Refuse(cand.Lease, errs.ErrNotAcquired)
		return
	}
	if be.Opts.MaxQueue > 0 && ln.Length > be.Opts.MaxQueue {
		ln.Last.Abandon(errs.ErrQueueFull)
	}
	cand.ReportQueued(now)
	c := be.contestOf(ln)
	if be.rivals(v) {
		c.SawRival(now)
	}
	if !ln.watched && !cand.Try {
		be.watch(ln)
	}
	if taken {
		be.saw(c, holder, v, now)
	}
	be.retry(cand, c.Learn(&v.Count, b.splits, be.heard(c), now))
}

// nobodyWon records a split vote. If votes stay split, the last holder is forgotten, so that no caller that gives up
// is told that the key is taken.
func (cand *candidate) nobodyWon(v *vote, now time.Time) {
	b := cand.ballot
	if b.splits++; b.splits == 1 {
		b.split = v.Began
	}
	if now.Sub(b.split) > lock.LineMemory {
		cand.line.FoundTaken(time.Time{})
	}
	cand.SetFailure(errs.Causes(v.NoWinner(v.unreached)...))
}

// saw records the holder that a vote has found, or made.
func (be *Backend) saw(c *quorum.Contest, holder string, v *vote, now time.Time) {
	c.Saw(holder, &v.Count, now)
	if c.Interval > 0 {
		c.Turns.RecordHolder(holder, !ownvalue.IsOurs(holder) && be.named.Find(v.candidate.Key, holder) == nil, now)
	}
}

// rivals reports whether anybody other than this manager has the key on some node.
func (be *Backend) rivals(v *vote) bool {
	for _, a := range v.Answers {
		if a.Verdict == protocol.No && be.named.Find(v.candidate.Key, a.Holder) == nil {
			return true
		}
	}
	return false
}

// heard returns from how many nodes events of the key arrive.
func (be *Backend) heard(c *quorum.Contest) (n int) {
	for i, hears := range c.Hears {
		if hears && be.Servers[i].events.On {
			n++
		}
	}
	return n
}

// retry makes the lock compete again at the given time.
func (be *Backend) retry(cand *candidate, at time.Time) {
	if cand.State() != lock.Waiting {
		return
	}
	if !cand.Try {
		be.compete(cand.line, at)
		return
	}
	time.AfterFunc(time.Until(at), func() {
		be.Mu.Lock()
		defer be.ExitAndSend(context.Background(), lock.MaxUnlock)
		switch {
		case cand.State() != lock.Waiting:
		case be.Stopping():
			cand.Abandon(errs.ErrClosed)
		default:
			be.campaign(cand)
		}
	})
}
