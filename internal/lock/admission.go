package lock

import (
	"context"
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/ownvalue"
)

// How a call becomes a lock that waits, and how it stops to.

// Start puts a new lock on its way: verb is the call of the public package that it comes with, and l is empty.
func (m *Manager) Start(ctx context.Context, l *Lock, verb, name string, ttl time.Duration, opts []LockOption) {
	m.prepare(ctx, l, verb, m.opts.Prefix+name, ttl)
	var around *holding
	var err error
	l.options, err = m.Parse(ctx, verb, name, ttl, opts)
	class := m.opts.classOf(l.key, err)
	if err == nil && ctx.Err() != nil {
		err = ContextError(ctx, nil)
	}
	var secret ownvalue.Secret
	if l.options.Value == "" && err == nil {
		secret, err = ownvalue.Draw(ctx)
	}
	if err == nil {
		around = holdingOf(ctx)
		l.session = m.sessionIn(around)
	}
	l.ttl = max(l.ttl, l.options.MinHold)
	l.value = l.options.Value

	m.mu.Lock()
	defer m.exit()
	l.tally = m.tallyOf(class)
	m.begin(ctx, l, secret, around, err)
}

// prepare has an empty lock begin.
func (m *Manager) prepare(ctx context.Context, l *Lock, verb, key string, ttl time.Duration) {
	l.manager, l.verb, l.key, l.ctx = m, verb, key, ctx
	l.ttl, l.options = ttl.Truncate(time.Millisecond), &noOptions
	l.began = time.Now()
	l.try, l.heapAt = tries(verb), -1
}

// begin puts a new lock on its way, or fails it: for err, or for what admit says. The
// caller holds m.mu.
func (m *Manager) begin(ctx context.Context, l *Lock, secret ownvalue.Secret, around *holding, err error) {
	if err == nil && l.options.Reenters {
		if outer := m.reentrant(l.key, around, l.began); outer != nil && m.reenter(l, outer) {
			return
		}
	}
	if err == nil {
		err = m.admit(l, secret, around)
	}
	if err != nil {
		l.state = gone
		l.setReason(err)
		m.reportFailed(l, l.began, true)
		l.outcome.tell(Result{Err: l.why()})
		return
	}
	if l.try {
		m.unlocking.try(m, l, l.began)
	}
	l.heed(ctx)
	if l.session != nil {
		m.suspect(l)
		l.session.add(l)
	}
	m.keeper.enter(l)
}

// isFull tells whether as many wait for the key as may.
func (m *Manager) isFull(key string) bool {
	ln := m.slotOf(key).lines[key]
	if ln == nil {
		return false
	}
	queued := ln.length
	if m.keeper.mayBeFree(ln) {
		queued-- // the first may well get it
	}
	return queued >= m.opts.MaxQueue
}

// admit gives the lock its place in the line here, and its owner value, unless it may not
// have one. around is what its context says of other locks.
func (m *Manager) admit(l *Lock, secret ownvalue.Secret, around *holding) error {
	if m.stopping {
		return ErrClosed
	}
	if m.ended != nil {
		return m.ended
	}
	if around != nil && m.reentrant(l.key, around, l.began) != nil {
		if l.try {
			return causes(ErrNotAcquired, ErrReentrant)
		}
		return ErrReentrant
	}
	if m.opts.MaxQueue > 0 && !l.try && m.isFull(l.key) {
		return ErrQueueFull
	}
	if l.options.Value != "" {
		name := [2]string{l.key, l.value}
		if other := m.named[name]; other != nil {
			other.checkLease(l.began)
		}
		if other := m.named[name]; other != nil && other.state != lost && !m.keeper.succeed(l, other) {
			return Invalid("owner value is in use by another lock on this key")
		}
	}
	m.number(l)
	l.line = m.lineOf(l.key)
	if !l.hasChosenValue() {
		secret.Lingers = l.options.Linger > 0 && m.terms.grants && l.line.seemsFree(l.began)
		l.value = secret.Value(m.id, l.seq)
	}
	l.valueArg = l.value
	if l.hasChosenValue() || m.terms.named {
		m.named[[2]string{l.key, l.value}] = l
	}
	if !l.try {
		l.line.push(l)
	}
	m.reportWaiting(l)
	return nil
}

// heed has the wait end with ctx, or after WithWaitTimeout, until heedNoMore is called.
func (l *Lock) heed(ctx context.Context) {
	l.manager.joinVigil(ctx, l)
	if l.options.Wait > 0 {
		timer := time.AfterFunc(l.options.Wait, l.waitedEnough)
		l.untilServed(func() { timer.Stop() })
	}
}

// untilServed has f called once the lock does not wait any more.
func (l *Lock) untilServed(f func()) {
	x := l.setExtras()
	if before := x.served; before != nil {
		x.served = func() { f(); before() }
	} else {
		x.served = f
	}
}

func (l *Lock) heedNoMore() {
	l.manager.leaveVigil(l)
	if served := l.extras().served; served != nil {
		l.extra.served = nil
		served()
	}
}

func (l *Lock) waitedEnough() {
	m := l.manager
	m.mu.Lock()
	defer m.exit()
	if l.state != waiting {
		return
	}
	reasons := []error{ErrNotAcquired, fmt.Errorf("its turn did not come within %v", l.options.Wait)}
	if asked := l.inRedis(); asked.extras().failure != nil {
		reasons = append(reasons, asked.extras().failure)
	} else if asked.inFlight && !asked.waits() && l.line.contended.IsZero() {
		reasons = append(reasons, errNoAnswer) // nobody has said that the key is taken
	}
	m.miss(l, causes(reasons...))
}
