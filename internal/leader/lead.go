package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// Elections runs the leaders of one manager, and tells who leads.
type Elections struct {
	*lock.Table
	record record
}

// A record is where others can see who leads.
type record interface {
	proclaim(l *lock.Lock, released <-chan struct{})
	read(ctx context.Context, verb, key string) (sighting, error)
	hearOfLeaders(key string) (news <-chan struct{}, stop func())
}

// New returns elections that keep a record of who leads beside each key.
func New(table *lock.Table, client redis.UniversalClient, inspector *inspect.Inspector) *Elections {
	return &Elections{table, &inRedis{table, client, inspector}}
}

// WithoutRecord returns elections whose leaders nobody can look up.
func WithoutRecord(table *lock.Table) *Elections { return &Elections{table, nowhere{}} }

// Lead waits in the line for a key, runs fn when its turn comes, and holds the lock while fn runs. It repeats this
// until fn returns with the lock still held.
//
// begin starts to acquire a new lock, and also returns the public value that callers see.
func (e *Elections) Lead(ctx context.Context, fn func(ctx context.Context) error, begin func() (l *lock.Lock, public any)) error {
	var pause time.Duration
	for failures := 0; ; {
		began := time.Now()
		l, public := begin()
		var last error
		if err := e.campaign(l); err == nil {
			failures = 0
			if held, err := e.serveTerm(ctx, l, public, fn); held {
				return err
			}
		} else if l.WasQueued() && errors.Is(err, ctx.Err()) {
			return e.NewError(lock.CallLead, l.Key, fmt.Errorf("stopped as a standby: %w", errors.Unwrap(err)))
		} else if isFinal(err) || errors.Is(err, ctx.Err()) {
			return err
		} else {
			last = errors.Unwrap(err)
			e.Log.Warn("redislock: cannot campaign, tries again", "key", l.Key, "cause", last)
			if failures++; failures >= alertAfter {
				e.keepsFailing(l, last)
			}
		}
		if time.Since(began) > pipeline.MaxPause {
			pause = 0 // it went well for a while
		}
		pause = pipeline.NextPause(pause)
		select {
		case <-time.After(pause/2 + rand.N(pause/2)):
		case <-e.Serving.Done(): // the next attempt says so
		case <-ctx.Done():
			return e.NewError(lock.CallLead, l.Key, errs.FromContext(ctx, last))
		}
	}
}

const (
	// alertAfter is how many campaigns in a row fail before the operator is alerted.
	alertAfter = 3

	// stuckAfter is how long a request of a campaign may go unserved before the operator is alerted.
	stuckAfter = 3 * time.Second
)

// campaign waits for the lock. A wait outlasts some failures, such as a Redis that is frozen, full or a replica, and
// must not look like a healthy standby meanwhile.
func (e *Elections) campaign(l *lock.Lock) error {
	ticker := time.NewTicker(stuckAfter)
	defer ticker.Stop()
	var answered time.Time // when Redis last told of the key, as of the previous tick
	for wasAsking := false; ; {
		select {
		case <-l.Settled():
			return l.Wait().Err
		case <-ticker.C:
		}
		var failure error
		e.Mu.Lock()
		if l.State() == lock.Waiting {
			lease := l.InRedis()
			asking, at := lease.Driver.Progress().Asking, lease.Line.Seen().At
			if asking && wasAsking && at.Equal(answered) {
				failure = cmp.Or(lease.Failure(), errs.ErrNoAnswer)
			}
			wasAsking, answered = asking, at
		}
		e.Mu.Unlock()
		if failure != nil {
			e.keepsFailing(l, failure)
		}
	}
}

func (e *Elections) keepsFailing(l *lock.Lock, cause error) {
	e.Alert(slog.LevelError, "", "a campaign keeps failing: this process cannot become the leader", "key", l.Key, "cause", protocol.RedactArgs(cause))
}

// isFinal reports whether a failure would recur on every retry.
func isFinal(err error) bool {
	return errors.Is(err, errs.ErrInvalidArgument) || errors.Is(err, errs.ErrClosed) || errors.Is(err, errs.ErrReentrant) ||
		protocol.Classify(err) == protocol.ClientClosed
}

// serveTerm runs fn while the lock is held, and releases the lock, whichever way fn ends. It reports whether fn has
// run, and the lock was held until then.
//
// Invariant: the context of fn ends before the lock can be another's, and the lock is given up only after fn has ended.
func (e *Elections) serveTerm(ctx context.Context, l *lock.Lock, public any, fn func(context.Context) error) (served bool, err error) {
	resignable, resign := context.WithCancelCause(ctx)
	stopResigning := context.AfterFunc(e.Serving, func() { resign(e.NewError(lock.CallLead, l.Key, errs.ErrClosed)) })
	term, cancel := l.Context(resignable, public)
	returned, released := make(chan struct{}), make(chan struct{})
	stopWatching := context.AfterFunc(term, func() { e.awaitReturn(l, returned) })
	defer func() {
		stopResigning()
		stopWatching()
		close(returned)
		cancel()
		resign(nil)
		served = e.stepDown(l, err) && served
		close(released)
	}()
	if term.Err() != nil {
		return false, nil
	}
	e.InBackground(func() { e.record.proclaim(l, released) })
	served = true
	return served, fn(term)
}

// stepDown releases the lock after a term, and reports whether it was held until then. err is the function's result.
// Errors that the caller does not get are logged.
func (e *Elections) stepDown(l *lock.Lock, err error) (held bool) {
	released := l.Relinquish(context.Background())
	if errors.Is(released, errs.ErrLost) {
		if err != nil {
			e.Log.Warn("redislock: the function of a leader that had lost the lock returned an error",
				"key", l.Key, "token", l.View().Token, "error", err)
		}
		return false
	}
	if released != nil && !errors.Is(released, errs.ErrNotHeld) { // else the function has released it
		e.Log.Warn("redislock: a leader has resigned, and Redis has not confirmed it: others may wait until the lease ends",
			"key", l.Key, "token", l.View().Token, "cause", released)
	}
	return true
}

// awaitReturn logs that a leader's function is still running after its context has ended: once per TTL, but at most
// once a second. It runs in a goroutine from the end of that context until the function returns.
func (e *Elections) awaitReturn(l *lock.Lock, returned <-chan struct{}) {
	ended := time.Now()
	ticker := time.NewTicker(max(l.TTL, time.Second))
	defer ticker.Stop()
	for {
		select {
		case <-returned:
			return
		case <-ticker.C:
			complaint := "the function of a leader does not return although its context has ended: nobody else can lead"
			if l.Err() != nil {
				complaint = "the function of a leader does not return although it has lost the lock: another may lead beside it"
			}
			e.Incident(slog.LevelError, "", complaint, "key", l.Key, "token", l.View().Token, "since", time.Since(ended))
		}
	}
}
