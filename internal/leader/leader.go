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

// A sighting is what one look at a key has shown.
type sighting struct {
	Leader                // the zero Leader: nobody is known to lead
	pending bool          // the holder may be a new leader that has not written its record yet
	left    time.Duration // of the holder's lease, whether it leads or not; not positive if that has no end
}

// recordDelay is how long a holder without a record is given to write it, before it counts as no leader.
const recordDelay = 150 * time.Millisecond

// Leader returns who leads. The zero Leader is nobody.
func (e *Elections) Leader(ctx context.Context, verb, key string) (Leader, error) {
	within, cancel := context.WithTimeout(ctx, lock.MaxTry)
	defer cancel()
	seen, err := e.record.read(ctx, verb, key)
	for pause, waited := 10*time.Millisecond, time.Duration(0); seen.pending && waited < recordDelay; pause *= 2 {
		select {
		case <-time.After(pause):
		case <-within.Done():
		}
		waited += pause
		if seen, err = e.record.read(within, verb, key); err != nil && errs.HasEnded(within) {
			return Leader{}, nil // which was the last answer
		}
	}
	return seen.Leader, err
}

// Leaders yields who leads now, and then each change: the zero Leader where nobody leads.
func (e *Elections) Leaders(ctx context.Context, key string) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		var (
			news  <-chan struct{}
			line  succession
			pause time.Duration
		)
		name := e.Opts.Prefix + key
		for {
			seen, err := e.record.read(ctx, lock.CallLeaders, key)
			if err != nil && (isFinal(err) || ctx.Err() != nil) {
				yield(Leader{}, e.NewError(lock.CallLeaders, name, err))
				return
			}
			if news == nil { // the arguments have proved valid
				var stop func()
				news, stop = e.record.hearOfLeaders(name)
				defer stop()
			}
			var lookAt time.Time
			if err != nil {
				e.Log.Warn("redislock: cannot ask who leads, tries again", "key", name, "cause", err)
				pause = pipeline.NextPause(pause)
				lookAt = time.Now().Add(pause)
			} else {
				var changed bool
				term := line.term
				changed, lookAt = line.observe(seen, time.Now())
				if pause = 0; line.term < term {
					e.Log.Warn("redislock: a leader's term is lower than an earlier one: Redis has lost data, or its clock was set back",
						"key", name, "term", line.term, "earlier", term)
				}
				if changed && !yield(line.shown, nil) {
					return
				}
			}
			select {
			case <-news:
			case <-time.After(time.Until(lookAt)):
			case <-ctx.Done():
			case <-e.Serving.Done():
			}
		}
	}
}

// A succession turns sightings into changes of the leader.
type succession struct {
	shown Leader // the last one that was reported
	told  bool   // one was
	term  int64  // of the last leader that was reported

	recordBy  time.Time // until when a holder without a record is waited for; zero: there is none
	believeAt time.Time // from when a lower term is believed; zero: none was seen
}

// observe takes a sighting in. It reports whether shown has changed, and when to look again at the latest.
//
// A lower term may be that of a leader who has long resigned, on a replica that had not heard of that and has become the
// master. Nobody renews that lease. So a lower term is believed if it is still seen after the lease that it had.
func (s *succession) observe(seen sighting, now time.Time) (changed bool, lookAt time.Time) {
	remaining := pipeline.MaxPause
	if seen.left > 0 {
		remaining = seen.left + time.Millisecond
	}
	lookAt = now.Add(min(remaining, pipeline.MaxPause))
	isAhead := func(deadline *time.Time, wait time.Duration) bool {
		if deadline.IsZero() {
			*deadline = now.Add(wait)
		}
		if deadline.After(now) && deadline.Before(lookAt) {
			lookAt = *deadline
		}
		return deadline.After(now)
	}
	if !seen.pending {
		s.recordBy = time.Time{}
	} else if isAhead(&s.recordBy, recordDelay) {
		return false, lookAt
	}
	leader := seen.Leader
	switch {
	case leader.ID == "":
	case leader.Token < s.term && isAhead(&s.believeAt, remaining):
		leader = Leader{}
	default:
		s.term, s.believeAt = leader.Token, time.Time{}
	}
	changed = !s.told || leader.ID != s.shown.ID || leader.Token != s.shown.Token
	if changed {
		s.shown, s.told = leader, true
	}
	return changed, lookAt
}
