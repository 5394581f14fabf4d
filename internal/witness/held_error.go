package witness

import (
	"fmt"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

var (
	// NewHeldError says who has a key that is taken, and which place in the line the caller had; 0: none.
	NewHeldError = func(info inspect.Info, place int) error { return fmt.Errorf("taken, place %d", place) }
	// NewDeadlockError says who waits for whom.
	NewDeadlockError = func(cycle []Edge) error { return fmt.Errorf("a deadlock of %d", len(cycle)) }
)

// A caller that fails to get a taken key is told who holds it.

// MaxTelling is how long a call that has failed waits to be told why. Only tests in real time change it.
var MaxTelling = 100 * time.Millisecond

// freshFor is how long a holder that was seen is assumed to still hold the key.
const freshFor = 10 * time.Millisecond

// Refuse fails a lock because its key is taken. It first asks Redis who the holder is, unless that was just reported;
// meanwhile the lock keeps waiting, and may be granted. It does not ask if the context has ended, because that call
// returns at once, perhaps with a thousand others. Nor does it ask for one of several keys, because the call would
// meanwhile hold other keys that it cannot use.
func (w *Witness) Refuse(t *lock.Tenure, reason error) {
	now := time.Now()
	t.SetRefusal(fault.Causes(reason, NewHeldError(w.seenIn(t.Line, now), t.Place(inspect.MaxParties))))
	if w.Closed || t.Ctx().Err() != nil || t.Try && (t.IsPart() || w.isFresh(t.Line, now)) {
		t.Abandon(t.Refusal())
		return
	}
	limit := MaxTelling
	if t.Try {
		limit = min(limit, t.AnswerBy().Sub(now)) // TryLock takes no longer than its TTL
	}
	overdue := time.AfterFunc(limit, func() {
		w.Mu.Lock()
		defer w.Exit()
		if t.State() == lock.Waiting {
			t.Abandon(t.Refusal())
		}
	})
	w.Desk.Ask(t.Key, !t.Try, func(info inspect.Info, err error) {
		overdue.Stop()
		if t.State() != lock.Waiting {
			return
		}
		if err == nil {
			place := placeIn(t, info.Queue)
			info.Queue = nil
			t.SetRefusal(fault.Causes(reason, NewHeldError(info, place)))
		}
		t.Abandon(t.Refusal())
	})
}

// isFresh reports whether asking Redis would reveal nothing new about the key's holder.
func (w *Witness) isFresh(ln *lock.Line, now time.Time) bool {
	seen := ln.Seen()
	if seen.Holder == "" || now.Sub(seen.At) > freshFor {
		return false
	}
	s := protocol.Standing{Holder: seen.Holder}
	manager, _, ok := ownvalue.Parse(s.Holder)
	return !ok && !s.IsShared() || ok && w.Desk.Knows(manager, now)
}

// seenIn returns the state of a key as far as it is known here.
func (w *Witness) seenIn(ln *lock.Line, now time.Time) inspect.Info {
	info := inspect.Info{Key: ln.Key, QueueLen: ln.Length, At: now}
	if s := ln.Seen(); s.Holder != "" {
		left := s.Lease
		if left >= 0 {
			left = max(0, left-now.Sub(s.At))
		}
		standing := w.Desk.InfoOf(ln.Key, protocol.Standing{Held: true, Holder: s.Holder, Lease: left})
		info.Mode, info.Holders, info.At = standing.Mode, standing.Holders, s.At
	}
	return info
}

// placeIn returns a waiter's place among the waiters of all processes, given the front of the queue.
func placeIn(t *lock.Tenure, queue []inspect.Party) int {
	score := t.InRedis().Agent.Progress().Joined
	if t.Try || score == 0 || len(queue) == 0 || t.IsFollowing() {
		return t.Place(inspect.MaxParties)
	}
	joined := time.UnixMicro(score)
	before := slices.IndexFunc(queue, func(p inspect.Party) bool { return !p.Since.Before(joined) })
	if before < 0 {
		before = len(queue)
	}
	return before + 1
}
