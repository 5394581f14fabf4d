package leader

import (
	"context"
	"iter"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
)

// Leader mirrors redislock.Leader, which documents the fields.
type Leader struct {
	inspect.Party
	Value string
}

// An observation is the result of reading a key and its leader record once.
type observation struct {
	Leader                // the zero Leader: nobody is known to lead
	pending bool          // the holder may be a new leader that has not written its record yet
	left    time.Duration // the holder's remaining lease, whether it leads or not; not positive if it has no expiry
}

// recordWriteGrace is how long a new holder has to write its record, before it counts as not being a leader.
const recordWriteGrace = 150 * time.Millisecond

// Leader returns who leads, or the zero Leader if nobody does.
func (e *Elections) Leader(ctx context.Context, verb, key string) (Leader, error) {
	deadline := time.Now().Add(lock.TryTimeout)
	seen, err := e.record.read(ctx, verb, key)
	if err != nil {
		return Leader{}, err
	}
	bounded, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for pause, waited := 10*time.Millisecond, time.Duration(0); seen.pending && waited < recordWriteGrace; pause *= 2 {
		select {
		case <-time.After(pause):
		case <-bounded.Done():
		}
		waited += pause
		seen, err = e.record.read(bounded, verb, key)
		if err != nil && errs.HasEnded(bounded) {
			return Leader{}, nil // the last successful read showed no leader
		}
	}
	return seen.Leader, err
}

// Leaders yields who leads now, and then each change. The zero Leader means that nobody leads.
func (e *Elections) Leaders(ctx context.Context, key string) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		var (
			changes <-chan struct{}
			leaders leaderTracker
			pause   time.Duration
		)
		name := e.KeyOf(key)
		for {
			seen, err := e.record.read(ctx, lock.CallLeaders, key)
			if err != nil && (isPermanentError(err) || ctx.Err() != nil) {
				yield(Leader{}, e.NewError(lock.CallLeaders, name, err))
				return
			}
			if changes == nil { // subscribe only after the first read has validated the arguments
				var stop func()
				changes, stop = e.record.subscribe(name)
				defer stop()
			}
			var readAt time.Time
			if err != nil {
				e.Log.Warn("redislock: cannot ask who leads, retrying", "key", name, "cause", err)
				pause = pipeline.NextPause(pause)
				readAt = time.Now().Add(pause)
			} else {
				term := leaders.term
				changed, next := leaders.observe(seen, time.Now())
				pause, readAt = 0, next
				if leaders.term < term {
					e.Log.Warn("redislock: a leader's term is lower than an earlier one: Redis has lost data, or its clock was set back",
						"key", name, "term", leaders.term, "earlier", term)
				}
				if changed && !yield(leaders.shown, nil) {
					return
				}
			}
			select {
			case <-changes:
			case <-time.After(time.Until(readAt)):
			case <-ctx.Done():
			case <-e.Serving.Done():
			}
		}
	}
}

// A leaderTracker compares successive reads of the leader record, and detects changes of leader.
type leaderTracker struct {
	shown    Leader // the last leader that was reported
	reported bool   // the first leader, or its absence, has been reported
	term     int64  // the term of the last leader that was reported

	recordDeadline time.Time // the deadline for a holder to write its record; zero: no such holder
	acceptAt       time.Time // when a lower term is accepted; zero: none was seen
}

// observe processes an observation. It reports whether shown has changed, and the latest time for the next read.
//
// A lower term may belong to a leader that resigned long ago, on a stale replica that has become the master. Nobody
// renews that lease, so a lower term is accepted only if it is still seen after its lease should have ended.
func (s *leaderTracker) observe(seen observation, now time.Time) (changed bool, readAt time.Time) {
	remaining := pipeline.MaxPause
	if seen.left > 0 {
		remaining = seen.left + time.Millisecond
	}
	readAt = now.Add(min(remaining, pipeline.MaxPause))
	isPending := func(deadline *time.Time, wait time.Duration) bool {
		if deadline.IsZero() {
			*deadline = now.Add(wait)
		}
		if deadline.After(now) && deadline.Before(readAt) {
			readAt = *deadline
		}
		return deadline.After(now)
	}
	if !seen.pending {
		s.recordDeadline = time.Time{}
	} else if isPending(&s.recordDeadline, recordWriteGrace) {
		// A candidate may have taken the key, and this read ran before the candidate wrote its record. It is too early to
		// report that nobody leads.
		return false, readAt
	}
	leader := seen.Leader
	switch {
	case leader.ID == "":
	case leader.Token < s.term && isPending(&s.acceptAt, remaining):
		leader = Leader{}
	default:
		s.term, s.acceptAt = leader.Token, time.Time{}
	}
	changed = !s.reported || leader.ID != s.shown.ID || leader.Token != s.shown.Token
	if changed {
		s.shown, s.reported = leader, true
	}
	return changed, readAt
}
