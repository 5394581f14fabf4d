package gocronlock

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/adapters/gocron/internal/scheduled"
)

// An Elector makes all jobs run in one instance, the leader. Pass it to [gocron.WithDistributedElector].
//
// The election is [redislock.LockManager.Lead]. While Redis cannot be reached or refuses the client, the manager logs
// the cause and the Elector keeps trying. When the manager is shut down, no further run begins here, and the Elector
// resigns as soon as the jobs that have called [Elector.Context] are done.
//
// Another instance takes over at once when the leader resigns, and within 15 s when it crashes or loses Redis. Around
// that moment a run may be skipped or take place in both instances, one after the other. If that matters, use a
// [Locker].
type Elector struct {
	locks *redislock.LockManager
	key   string
	term  atomic.Pointer[term] // the latest; nil before the first

	// undecided ends when the first election is decided, or has taken too long.
	undecided context.Context
	decide    context.CancelFunc

	resign   context.CancelFunc
	resigned chan struct{} // closed when campaign has ended; the fields below are read only after that
	ended    error         // why it has ended; may be nil
	released error         // the result of the release in Close
}

var _ gocron.Elector = (*Elector)(nil)

const (
	// maxUndecided is how long after NewElector a run waits for the first election.
	maxUndecided = 5 * time.Second

	// A candidate has lost the first election if it does not lead after it has seen the key taken so many times, with
	// such a pause. Round trips are counted, not time, so that a process that stalls does not give up its own victory.
	losingLooks = 10
	lookPause   = 20 * time.Millisecond

	// afterPause is how long after the restart guard's pause a candidate that was held back has become the leader.
	afterPause = time.Second
)

// NewElector returns an Elector that campaigns until it or the lock manager is closed. All instances that use the same
// key share one leader. NewElector does not wait for Redis.
//
// Any error matches [redislock.ErrInvalidArgument].
func NewElector(locks *redislock.LockManager, key string) (*Elector, error) {
	if locks == nil {
		return nil, invalid("the lock manager is nil")
	}
	if err := scheduled.Check(locks, key, scheduled.Lease); err != nil {
		return nil, err
	}
	ctx, resign := context.WithCancel(context.Background())
	e := &Elector{locks: locks, key: key, resign: resign, resigned: make(chan struct{})}
	e.undecided, e.decide = context.WithTimeout(context.Background(), maxUndecided)
	go e.campaign(ctx)
	return e, nil
}

// campaign serves term after term, until ctx ends or the manager or its client is closed.
func (e *Elector) campaign(ctx context.Context) {
	defer e.decide()
	defer close(e.resigned)
	if e.isTaken(ctx) { // by another instance, as this one has not asked yet
		e.decide()
	} else {
		go e.noticeDefeat()
	}
	e.ended = e.locks.Lead(ctx, e.key, scheduled.Lease, func(leading context.Context) error {
		t := newTerm(leading)
		e.term.Store(t)
		e.decide()
		t.await(ctx)
		if ctx.Err() != nil { // Lead would only log a failure, which Close has to return
			if err := t.lock.Unlock(); !errors.Is(err, redislock.ErrNotHeld) {
				e.released = err
			}
		}
		return nil
	})
}

func (e *Elector) isTaken(ctx context.Context) bool {
	info, err := e.locks.Inspect(ctx, e.key)
	return err == nil && !info.Free
}

// noticeDefeat decides the first election if another instance has won it: Lead does not tell that it waits. A run that
// waited on would be repeated here if the winner resigned after running it.
func (e *Elector) noticeDefeat() {
	defer e.decide()
	for looks := 0; looks < losingLooks; {
		select {
		case <-e.undecided.Done():
			return
		case <-time.After(lookPause):
		}
		if e.isTaken(e.undecided) {
			looks++
		}
	}
}

// IsLeader is called by gocron, which skips the run if it fails. It returns nil if this instance is the leader, and
// otherwise an error that matches [redislock.ErrNotHeld].
//
// So that a run at the start is not skipped by all instances, IsLeader waits for the outcome of the first election,
// until ctx ends or 5 s have passed since NewElector. After that it returns at once, without a round trip, unless a
// pause of [redislock.WithRestartGuard] holds back the next leader: then it waits for the end of the pause.
func (e *Elector) IsLeader(ctx context.Context) error {
	select {
	case <-e.undecided.Done():
	case <-ctx.Done():
	}
	err := e.whyNotLeader()
	for err != nil && e.awaitPause(ctx) { // another event makes the pause longer
		err = e.whyNotLeader()
	}
	return err
}

// awaitPause waits while the restart guard holds back the candidate that has the key, and reports whether it has waited.
func (e *Elector) awaitPause(ctx context.Context) bool {
	if e.locks.Stats().NodesAway == 0 {
		return false
	}
	info, err := e.locks.Inspect(ctx, e.key)
	if err != nil || len(info.Holders) == 0 || !info.Holders[0].Since.After(info.At) {
		return false
	}
	select {
	case <-time.After(info.Holders[0].Since.Sub(info.At) + afterPause):
		return true
	case <-e.resigned:
	case <-ctx.Done():
	}
	return false
}

func (e *Elector) whyNotLeader() error {
	if t := e.term.Load(); t != nil {
		if err := t.err(); err != nil {
			return fmt.Errorf("gocronlock: this instance is no longer the leader: %w: %w", redislock.ErrNotHeld, err)
		}
		return nil
	}
	select {
	case <-e.resigned:
		return fmt.Errorf("gocronlock: this instance no longer campaigns: %w: %w", redislock.ErrNotHeld, e.ended)
	default:
		return fmt.Errorf("gocronlock: this instance has not been the leader yet: %w", redislock.ErrNotHeld)
	}
}

// Context returns a context for a job's work. It ends when this instance stops being the leader, when the lock manager
// is shut down, or when parent, the context that gocron gives the job, ends. Use [redislock.FromContext] on it to get
// the lock and its fencing token. The job must call cancel when it is done: the manager's Shutdown waits for that.
func (e *Elector) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	t := e.term.Load()
	if t == nil {
		return new(redislock.Lock).Context(parent) // which has ended
	}
	return t.jobContext(parent)
}

// Close resigns at once, so that another instance can lead. Call it after shutting down the scheduler, so that no job
// still runs here. It waits at most 10 s for Redis. If it returns an error, another instance takes over within 15 s.
func (e *Elector) Close() error {
	e.resign()
	<-e.resigned
	return e.released
}
