package lock

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// state is where a lock stands. The functions named move it on, nobody else:
//
//	waiting -> held      hold
//	waiting -> leaving   abandon
//	held    -> leaving   end (Unlock)
//	held    -> lost      lose
//	held    -> gone      detach, layBy
//	lost    -> leaving   end (Unlock)
//	leaving -> gone      forget
type state uint8

const (
	waiting state = iota // no answer yet
	held
	lost    // was held, no longer is; the key may still be there
	leaving // the caller has his answer; something may still be in Redis
	gone    // nothing is left to do
)

// A Lock is one acquisition of a key, or of several, from the call of Lock on.
type Lock struct {
	manager *Manager
	verb    string // the call that it came with, for errors
	key     string
	line    *line
	ctx     context.Context
	options *LockOptions // others may have the same: see amend
	value   string
	ttl     time.Duration

	valueArg any // value, as an argument of commands

	seq     uint64 // names this lock among the manager's
	began   time.Time
	outcome outcome

	// The rest is guarded by manager.mu.

	state     state
	try       bool // TryLock: not to wait
	part      bool // one of several keys: nobody asks why it was not had at the first attempt
	inFlight  bool // an acquire for it is under way
	releasing bool // a release of it is under way
	trace     bool // the key may hold its value, or the queue its member
	joined    bool // the queue may hold its member
	doubt     bool // granted, but for how long must be asked once the way is free
	unlocking bool // Unlock waits for cleaned
	unreached bool // Redis could not be connected to at the last attempt
	failing   bool // a timer is to end it for that
	haunted   bool // a late acquire may have left something in Redis
	strewn    bool // a request to join was sent more than once: one may come at any time
	own       bool // the key may have its value by its own doing: see value.go
	detached  bool // by Detach: gone, and the key was left as it is
	suspected bool // it is looked now and then whether it waits for itself
	left      bool // unlocked, and held on for others: see reentry.go
	guest     bool // it has re-entered another lock, and never stands in a line
	queued    bool // it has had to wait for its turn
	behind    bool // it stands straight behind another of this manager
	returned  bool // it has taken its place in the line again by itself
	copied    bool // a request to acquire it was sent more than once: one may be answered at any time
	sole      bool // nobody may have the key after it by its owner value: another process may go by that, or its lease is longer
	inProfile bool
	stale     uint8         // grants that came too late to be of use
	heapAt    int32         // index in the renewals, -1 outside
	holdAt    int32         // index in the heap of the holds, -1 outside
	cohortAt  int32         // index in the cohort, -1 once it has left
	epoch     uint32        // of which server's clock asOf is: see trust
	score     int64         // its place in the queue, once known
	asOf      time.Duration // server's clock when it last was seen waiting, or was granted; 0: unknown

	list       *list // it stands in: its line, those that were acquired of late, or those for whose answer somebody waits in Unlock or TryLock
	prev, next *Lock

	token      int64
	validUntil time.Time
	reason     error   // why it is not held; nil: it is, or is waited for
	ballot     *ballot // nil without a quorum

	cleaned  sync.WaitGroup // done by confirmed; Unlock waits for it
	deadline time.Duration  // see answerBy: Unlock waits for no longer, nor does TryLock wait for its answer
	cleanErr error          // what came of the release; not changed after that

	renewal *renewal // nil without WithAutoRenew, and before it is held

	bundle  *bundle       // nil unless it is of several keys: see several.go
	cohort  *cohort       // nil unless readers have the key together: see cohort.go
	session *session      // it was acquired in; nil: none
	tally   *tally        // counts what becomes of it
	waited  time.Duration // from began until it was held
	vigil   *vigil        // that listens to its context while it waits; nil: none does
	extra   *extras       // nil: it has needed none
}

// extras are what most locks do without. They stand apart, as there may be very many locks: see TestSizes. Guarded by the
// manager's mutex.
type extras struct {
	failure error // the last failure to reach Redis
	refusal error // what the lock is about to be told of who has the key; nil: nothing
	err     error // what Err returns, once somebody has asked

	done      chan struct{} // made by Done
	settled   chan struct{} // made by Settled
	contended chan struct{} // made by Contended
	watchers  *watcher      // the first of those that Context has made
	served    func()        // is called once the lock does not wait any more

	restUntil  *time.Time  // the key is to be taken until then: see minhold.go; nil: for no longer than it is held
	conversion *conversion // the last change of its mode; nil: there was none
}

// extras returns the lock's extras, to be read.
func (l *Lock) extras() extras {
	if l.extra == nil {
		return extras{}
	}
	return *l.extra
}

// setExtras returns them to be changed.
func (l *Lock) setExtras() *extras {
	if l.extra == nil {
		l.extra = new(extras)
	}
	return l.extra
}

// ttlArg returns the TTL in ms as an argument of commands. Most locks have that of the one before, and share it. The caller
// holds the manager's mutex.
func (l *Lock) ttlArg() any {
	m, ms := l.manager, l.ttl.Milliseconds()
	if last, ok := m.ttlArg.(int64); !ok || last != ms {
		m.ttlArg = ms
	}
	return m.ttlArg
}

// noLock is what a nil or zero Lock says of itself.
var (
	noLock = sync.OnceValue(func() error {
		return NewError(CallLock, "", causes(ErrNotAcquired, errors.New("the Lock is nil, or not of a manager")))
	})
	noLockEnded = closedChannel()
)

func closedChannel() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

// isNone tells a nil or zero Lock.
func (l *Lock) isNone() bool { return l == nil || l.manager == nil }

// Wait blocks until the lock is acquired or has failed, and tells which.
func (l *Lock) Wait() Result {
	if l.isNone() {
		return Result{Err: noLock()}
	}
	return l.profiled(l.outcome.read())
}

// Settled returns a channel that is closed when Wait would not block: the lock was acquired, or has failed.
func (l *Lock) Settled() <-chan struct{} {
	if l.isNone() {
		return noLockEnded
	}
	l.manager.mu.Lock()
	if l.extras().settled == nil && l.state == waiting {
		l.setExtras().settled = make(chan struct{})
	}
	settled := l.extras().settled
	l.manager.mu.Unlock()
	if settled == nil {
		l.outcome.read() // it is being told, or was
		return noLockEnded
	}
	return settled
}

// Key returns the key in Redis, prefix included.
func (l *Lock) Key() string {
	if l.isNone() || l.bundle != nil {
		return ""
	}
	return l.key
}

// Value returns the owner value that Redis stores under the key while this lock holds it.
func (l *Lock) Value() string {
	if l.isNone() {
		return ""
	}
	l.manager.mu.Lock()
	defer l.manager.mu.Unlock()
	return l.value
}

// Token returns the fencing token: a number greater than that of every earlier holder of the key.
func (l *Lock) Token() int64 {
	if l.isNone() {
		return 0
	}
	l.manager.mu.Lock()
	defer l.manager.mu.Unlock()
	return l.token
}

// ValidUntil returns when the lease ends as far as this process knows: counted on its monotonic clock from before the
// request was sent, less 1 % for clock drift, so never later than the key expires in Redis.
func (l *Lock) ValidUntil() time.Time {
	if l.isNone() {
		return time.Time{}
	}
	l.manager.mu.Lock()
	defer l.manager.mu.Unlock()
	if l.bundle != nil && !l.validUntil.IsZero() {
		return l.bundle.validUntil()
	}
	return l.validUntil
}

// Done returns a channel that is closed when the lock is no longer held, for whatever reason: it was released, its
// lease ran out (no later than at the last confirmed ValidUntil, with Redis reachable or not), it was taken away, or
// it was never acquired.
func (l *Lock) Done() <-chan struct{} {
	if l.isNone() {
		return noLockEnded
	}
	l.manager.mu.Lock()
	defer l.manager.mu.Unlock()
	if l.extras().done == nil {
		l.setExtras().done = make(chan struct{})
		if l.ended() {
			close(l.extras().done)
		}
	}
	return l.extras().done
}

// ended tells that the lock is not held, and will not be.
func (l *Lock) ended() bool { return l.state != waiting && l.state != held || l.left }

// Err tells why the lock is not held: nil while it is held or still waited for; else an *Error, always the same,
// around ErrReleased, ErrLost (and the cause), or the reason that Wait gave.
func (l *Lock) Err() error {
	if l.isNone() {
		return noLock()
	}
	l.manager.mu.Lock()
	defer l.manager.exit()
	l.checkLease(time.Now())
	return l.why()
}

// Extend prolongs the lease to end ttl from now.
func (l *Lock) Extend(ctx context.Context, ttl time.Duration) error {
	if err := l.extend(ctx, ttl); err != nil {
		return NewError(CallExtend, l.Key(), err)
	}
	return nil
}

func (l *Lock) extend(ctx context.Context, ttl time.Duration) error {
	if l.isNone() {
		return ErrNotHeld
	}
	if ctx == nil {
		return Invalid("context is nil")
	}
	if err := l.manager.checkTTL(ttl); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return ContextError(ctx, nil)
	}
	m := l.manager
	m.mu.Lock()
	l.checkLease(time.Now())
	switch {
	case l.state != held, l.left:
		err := l.notHeld()
		m.exit()
		return err
	case m.closed:
		m.exit()
		return ErrClosed
	}
	if l.bundle != nil {
		return l.bundle.extend(ctx, m, ttl)
	}
	answer := m.askToExtend(l, ttl)
	m.exit()
	return l.awaitExtension(ctx, answer)
}

// askToExtend returns where the outcome is told, once. The caller holds m.mu.
func (m *Manager) askToExtend(l *Lock, ttl time.Duration) chan error {
	answer := make(chan error, 1)
	if ttl > l.ttl {
		l.inRedis().sole = true
	}
	if l.isMember() {
		l.cohort.await(answer, l)
	}
	m.keeper.extend(&op{kind: opExtend, lock: l.inRedis(), ttl: ttl, answer: answer, copies: &copies{n: 1}})
	return answer
}

// maxExtend is how long Extend waits for Redis to confirm.
const maxExtend = 10 * time.Second

// awaitExtension waits for an answer, until ctx or the lease ends, or maxExtend is over.
func (l *Lock) awaitExtension(ctx context.Context, answer chan error) error {
	limit := time.Now().Add(maxExtend)
	timer := time.NewTimer(min(maxExtend, time.Until(l.ValidUntil())))
	defer timer.Stop()
	for {
		select {
		case err := <-answer:
			return err
		case <-ctx.Done():
			return ContextError(ctx, nil)
		case <-timer.C:
		}
		l.manager.mu.Lock()
		now := time.Now()
		l.checkLease(now)
		state, rest := l.state, min(limit.Sub(now), l.validUntil.Sub(now))
		failure := l.notHeld()
		l.manager.exit()
		switch {
		case state != held:
			return failure
		case rest <= 0:
			return noAnswerWithin(maxExtend)
		}
		timer.Reset(rest)
	}
}

// notHeld returns why a call fails that needs the lock held: with what it was lost for, if it was.
// The caller holds m.mu.
func (l *Lock) notHeld() error {
	if l.state == lost {
		return causes(ErrNotHeld, l.reason)
	}
	return ErrNotHeld
}

// member is what stands for the lock in the queue.
func (l *Lock) member() string {
	return protocol.Member{Manager: l.manager.id, TTL: l.ttl, Seq: l.seq, Value: l.value, Kind: l.kindText()}.String()
}
