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

func (k *Backend) contestOf(ln *line) *quorum.Contest {
	if ln.contest == nil {
		ln.contest = quorum.NewContest(len(k.Servers), k.Opts.Poll)
	}
	return ln.contest
}

// try lets a TryLock compete for a key that nobody waits for. It overtakes neither local waiters nor other managers
// whose turn it is, but gives those no more than half of its time.
func (k *Backend) try(t *candidate) {
	ln, now := t.line, time.Now()
	switch {
	case ln.first() != nil && ln.Holder == nil && ln.first().ballot.isStuck(now):
		t.Abandon(ln.first().Failure())
	case ln.first() != nil:
		k.notifier.Refuse(t.Lease, errs.ErrNotAcquired)
	case ln.contest != nil && ln.contest.Yield.After(now):
		k.retry(t, now.Add(min(ln.contest.Yield.Sub(now), t.AnswerBy().Sub(now)/2)))
	default:
		k.campaign(t)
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
func (k *Backend) compete(ln *line, at time.Time) {
	ln.voteAt, ln.wokenFrom = time.Time{}, time.Time{}
	t, now := ln.first(), time.Now()
	if c := ln.contest; c != nil && c.Interval > 0 && !at.After(now) {
		at = now.Add(c.Turns.Pause(c.Interval, k.heard(c) >= k.majority, now))
	}
	switch {
	case k.Closed() || t == nil || t.unnamed || t.ballot != nil && t.ballot.vote != nil:
	case at.After(now):
		ln.voteAt = at
		k.setTimer(ln, now)
	default:
		k.campaign(t)
	}
}

// PollNow lets the first waiter compete without waiting for its timer.
func (t *candidate) PollNow() {
	if ln := t.line; ln.Holder == nil {
		ln.backend.compete(ln, ln.competeAt(time.Now()))
	}
}

// moveUp lets the next waiter compete when the first is about to leave the line.
func (k *Backend) moveUp(t *candidate) {
	ln := t.line
	switch {
	case t.Try:
		ln.trying--
	case ln.first() == t && t.Next != nil && !k.Closed():
		now := time.Now()
		ln.voteAt = ln.competeAt(now)
		k.setTimer(ln, now)
	}
}

// vacated is called when the lock is no longer held here. Once this manager's turn is over, others that want the key come
// first, so that no process keeps it to itself. Otherwise the next waiter follows at once, and its claims go along with
// the release.
func (k *Backend) vacated(t *candidate) {
	ln := t.line
	if ln.Holder != t.Lease {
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
	k.compete(ln, ln.competeAt(now))
	k.dropIfIdle(ln, now)
}

// polls reports whether the first waiter cannot hear releases and has to poll for the key. It reports false while a
// subscription is only just being made.
func (k *Backend) polls(ln *line, now time.Time) bool {
	c := ln.contest
	return c != nil && c.Polls && k.heard(c) < k.majority &&
		(k.Opts.Keyspace == lock.KeyspaceOff || now.Sub(c.PollAt) > subscribing)
}

// elected is called when a majority of nodes has the lock's owner value and token.
func (k *Backend) elected(v *vote, now time.Time) {
	t := v.candidate
	b, ln := t.ballot, t.line
	b.rounds, b.splits, b.known = 0, 0, true
	ln.wasAnswered()
	for _, a := range v.Answers {
		if a.Rival != "" && a.Rival != k.ID {
			k.contestOf(ln).SawRival(now)
		}
	}
	if c := ln.contest; c != nil {
		k.saw(c, t.Value, v, now)
		c.Calm()
		c.Won(now)
	}
	validUntil := v.Began.Add(t.TTL - k.Drift(t.TTL))
	switch {
	case k.Stopping():
		t.Abandon(errs.ErrClosed)
	case t.Ctx().Err() != nil:
		t.Abandon(errs.OfContext(t.Ctx(), t.Failure()))
	case now.Before(validUntil):
		b.won = v
		t.Hold(v.Token, validUntil, now)
		k.track(t)
		k.sampleSoon()
	case t.LateGrants() < server.MaxAttempts:
		t.CountLateGrant()
		k.releaseAll(t)
		k.retry(t, now.Add(pipeline.Backoff(t.LateGrants())))
	default:
		t.Abandon(errs.Causes(errs.ErrNotAcquired, errs.ErrLate))
	}
}

// outvoted is called when the lock got no majority. The lock releases the nodes that it won, and tries again later.
func (k *Backend) outvoted(v *vote, now time.Time) {
	t := v.candidate
	b, ln := t.ballot, t.line
	k.releaseAll(t)

	if v.Answered() < k.majority {
		t.SetFailure(v.noMajority())
		if b.rounds == 0 {
			b.since = v.Began
		}
		if b.rounds == 0 || !v.swept {
			b.rounds++
		}
		if b.lacksMajority(k.majority) {
			t.Abandon(errs.Causes(errs.ErrNotAcquired, t.Failure())) // to try again would be in vain
			return
		}
		// With a short TTL, four votes can pass during one brief stall of a busy machine.
		patient := !t.Try && v.HasSilent() && now.Sub(b.since) < quorum.MaxPatience
		tried := b.rounds >= server.MaxAttempts || t.Try && now.Sub(b.since) >= 2*t.TTL/3
		if !b.known && tried && !patient || k.Ended != nil {
			t.giveUp(v.HasSilent())
			return
		}
		k.retry(t, now.Add(pipeline.Backoff(b.rounds)))
		return
	}
	b.rounds, b.known = 0, true
	ln.wasAnswered()
	holder, taken := v.Winner()
	if taken {
		ln.FoundTaken(now)
		ln.Sees(holder, v.LeaseOf(holder), now)
		b.splits = 0
		if t.Failure() != nil {
			t.SetFailure(nil)
		}
	} else {
		t.nobodyWon(v, now)
	}
	if t.Try && (taken || ln.Holder != nil) {
		k.notifier.Refuse(t.Lease, errs.ErrNotAcquired)
		return
	}
	if k.Opts.MaxQueue > 0 && ln.Length > k.Opts.MaxQueue {
		ln.Last.Abandon(errs.ErrQueueFull)
	}
	t.ReportQueued(now)
	c := k.contestOf(ln)
	if k.rivals(v) {
		c.SawRival(now)
	}
	if !ln.watched && !t.Try {
		k.watch(ln)
	}
	if taken {
		k.saw(c, holder, v, now)
	}
	k.retry(t, c.Learn(&v.Count, b.splits, k.heard(c), now))
}

// nobodyWon records a split vote. If votes stay split, the last holder is forgotten, so that no caller that gives up
// is told that the key is taken.
func (t *candidate) nobodyWon(v *vote, now time.Time) {
	b := t.ballot
	if b.splits++; b.splits == 1 {
		b.split = v.Began
	}
	if now.Sub(b.split) > lock.LineMemory {
		t.line.FoundTaken(time.Time{})
	}
	t.SetFailure(errs.Causes(v.NoWinner(v.unreached)...))
}

// saw records the holder that a vote has found, or made.
func (k *Backend) saw(c *quorum.Contest, holder string, v *vote, now time.Time) {
	c.Saw(holder, &v.Count, now)
	if c.Interval > 0 {
		c.Turns.Saw(holder, !ownvalue.IsOurs(holder) && k.named.Find(v.candidate.Key, holder) == nil, now)
	}
}

// rivals reports whether anybody other than this manager has the key on some node.
func (k *Backend) rivals(v *vote) bool {
	for _, a := range v.Answers {
		if a.Verdict == protocol.No && k.named.Find(v.candidate.Key, a.Holder) == nil {
			return true
		}
	}
	return false
}

// heard returns from how many nodes events of the key arrive.
func (k *Backend) heard(c *quorum.Contest) (n int) {
	for i, hears := range c.Hears {
		if hears && k.Servers[i].events.On {
			n++
		}
	}
	return n
}

// retry makes the lock compete again at the given time.
func (k *Backend) retry(t *candidate, at time.Time) {
	if t.State() != lock.Waiting {
		return
	}
	if !t.Try {
		k.compete(t.line, at)
		return
	}
	time.AfterFunc(time.Until(at), func() {
		k.Mu.Lock()
		defer k.ExitAndSend(context.Background(), lock.MaxUnlock)
		switch {
		case t.State() != lock.Waiting:
		case k.Stopping():
			t.Abandon(errs.ErrClosed)
		default:
			k.campaign(t)
		}
	})
}
