package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
)

// This file has the steps that all acts share, and notes them in the history.

// claim notes that a call for keys begins.
func (a *actor) claim(call string, keys ...string) *claim {
	m := a.mix
	a.claims++
	c := &claim{
		name: fmt.Sprintf("%s.%d", a.name, a.claims), service: a.service, ttl: pick(a.random, m.scale, m.scale, m.scale, m.scale/2, 2*m.scale),
		called: m.now(), answered: never, given: never, over: never, vague: len(keys) > 1,
	}
	for _, key := range keys {
		c.keys = append(c.keys, m.prefix+key)
	}
	m.locked(func() {
		m.claims = append(m.claims, c)
		m.story.add("%s calls %s for %v, ttl %v", c, call, keys, c.ttl)
	})
	return c
}

// context returns a context that may end while its call waits.
func (a *actor) context() (context.Context, context.CancelFunc) {
	if a.oneIn(5) {
		return context.WithTimeoutCause(context.Background(), a.upTo(pick(a.random, 2*time.Millisecond, 3*a.mix.pace, a.mix.scale)), errOfAnotherCall)
	}
	return context.WithCancel(context.Background())
}

func isOfContext(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// options draws the options that every kind of lock takes.
func (a *actor) options(c *claim, waits bool) (opts []redislock.LockOption) {
	c.tries = !waits
	switch a.random.IntN(8) {
	case 0:
		opts = append(opts, redislock.WithAutoRenew(2*c.ttl))
	case 1, 2, 3:
		opts = append(opts, a.renewing(c))
	}
	if waits && a.oneIn(8) {
		c.tries = true
		opts = append(opts, uses(redislock.WithWaitTimeout)(a.upTo(5*a.mix.pace)))
	}
	return opts
}

// trusting adds WithTrustedResult to the options of every third call.
func (a *actor) trusting(c *claim, opts []redislock.LockOption) []redislock.LockOption {
	if c.trusted = a.claims%3 == 0; c.trusted {
		return append(opts, uses(redislock.WithTrustedResult)())
	}
	return opts
}

func (a *actor) renewing(c *claim) redislock.LockOption {
	c.renews = true
	return uses(redislock.WithAutoRenew)(redislock.UntilUnlock)
}

// answered notes the outcome of a claim, and reports whether it has a lock.
func (a *actor) answered(ctx context.Context, c *claim, l *redislock.Lock, err error) bool {
	m, now := a.mix, a.mix.now()
	if deadline, ok := ctx.Deadline(); ok && min(time.Since(deadline), now-c.called) > prompt {
		m.violation("bounded: %s returns %v after the end of its context", c, time.Since(deadline))
	}
	m.locked(func() { c.answered, c.err = now, err })
	if err != nil {
		m.tell("%s fails: %v", c, err)
		a.judgeFailure(ctx, c, err)
		return false
	}
	lease, waited := time.Until(l.ValidUntil()), inside.WasQueued(l)
	if lease <= c.margin {
		m.violation("known loss: %s is told of a lock with %v left", c, lease)
	}
	m.locked(func() { c.lock, c.lease, c.waited = l, lease, waited })
	a.begins(c, c.called)
	done := uses(l.Done)()
	go func() {
		<-done
		a.ends(c)
	}()
	return true
}

// begins notes the holdings that a lock has from now on.
func (a *actor) begins(c *claim, asked time.Duration) {
	m, l := a.mix, c.lock
	tokens, mode, value, held := uses(l.Tokens)(), uses(l.Mode)(), inside.ValueOf(l), uses(l.Err)() == nil
	if len(c.keys) == 1 {
		tokens = map[string]int64{uses(l.Key)(): uses(l.Token)()}
	}
	m.locked(func() {
		m.story.add("%s holds (%v, still: %t), tokens %v, value %s", c, mode, held, tokens, value)
		c.values = append(c.values, value)
		for _, key := range c.keys {
			if tokens[key] <= 0 {
				m.story.violation("tokens: %s has none for %s", c, key)
			}
			if held && c.over == never {
				m.holdings = append(m.holdings, &holding{c, key, mode, tokens[key], asked, m.now(), never})
			}
		}
	})
}

// ends notes that a caller relies on its lock no more, because it is about to let go or has lost it.
func (a *actor) ends(c *claim) {
	m, err, expires := a.mix, c.lock.Err(), uses(c.lock.ValidUntil)().Sub(a.net.start)
	m.locked(func() {
		if c.over != never {
			return
		}
		if c.over, c.expires = m.now(), expires; errors.Is(err, redislock.ErrLost) {
			m.story.add("%s is lost: %v", c, err)
			c.loss, c.kept = err, c.kept || !errors.Is(err, redislock.ErrBroken)
		}
		if c.over > expires && c.over > c.answered {
			m.story.violation("loss: %s learns at %s that its lease has ended at %s", c, seconds(c.over), seconds(expires))
		}
		m.endHoldings(c)
	})
}

func (h *history) endHoldings(c *claim) {
	for _, t := range h.holdings {
		if t.claim == c {
			t.until = min(t.until, h.now())
		}
	}
}

// work holds a lock for a while, but no longer than ctx lasts.
func (a *actor) work(ctx context.Context, c *claim) {
	d := a.upTo(a.mix.pace)
	if a.random.Float64() < a.mix.slow {
		d = a.upTo(2 * c.ttl)
	}
	var contended <-chan struct{}
	switch a.random.IntN(10) {
	case 0:
		contended = uses(c.lock.Contended)()
	case 1:
		a.mix.locked(func() { c.extends = true })
		within, cancel := a.context()
		a.mix.tell("%s has extended: %v", c, uses(c.lock.Extend)(within, time.Millisecond*10+a.upTo(c.ttl*9/10)))
		cancel()
	case 2:
		return
	}
	began := a.mix.now()
	select {
	case <-time.After(d):
		if contended != nil {
			until := a.mix.now()
			a.mix.locked(func() { a.mix.later = append(a.mix.later, func() { a.mix.checkUncontended(c, began, until) }) })
		}
	case <-contended:
	case <-ctx.Done():
	}
	a.wake()

	// A holder that was broken without a grace period works on, to see whether it is told.
	broken := false
	a.mix.locked(func() {
		broken = slices.ContainsFunc(a.mix.breaks, func(b *breaking) bool { return b.names(c) && b.grace == 0 })
	})
	if broken {
		select {
		case <-c.lock.Done():
		case <-time.After(2 * prompt):
		}
	}
}

// hold works with a lock and lets go of it.
func (a *actor) hold(c *claim) {
	ctx, cancel := uses(c.lock.Context)(context.Background())
	defer cancel()
	a.work(ctx, c)
	if !c.renews && a.oneIn(30) {
		a.mix.locked(func() { c.kept = true })
		a.mix.tell("%s is forgotten", c)
		return
	}
	a.unlock(c)
}

func (a *actor) unlock(c *claim) {
	a.ends(c)
	began := a.mix.now()
	a.mix.tell("%s unlocks", c)
	if a.oneIn(6) {
		ctx, cancel := a.context()
		defer cancel()
		a.mix.tell("%s has released: %v", c, uses(c.lock.Release)(ctx))
		return
	}
	a.unlocked(c, began, unlockPatience, uses(c.lock.Unlock)())
}

// unlockPatience is how long a caller certainly waits for a release, if its lease lasts.
const unlockPatience = time.Second

// patienceOfDo returns how long Do certainly waits for a release that begins now. Inside other locks, that is half of the
// time that its caller has left, but half a second at least: see "A release inside another lock" in docs/durations.md.
func (a *actor) patienceOfDo(ctx context.Context, c *claim) time.Duration {
	const lossMargin = 5 * time.Millisecond // by which a lock is lost before its ValidUntil
	left := never
	for l := redislock.FromContext(ctx); l != nil && !c.chosen; {
		var outer claim
		a.mix.locked(func() {
			outer = *a.mix.claims[slices.IndexFunc(a.mix.claims, func(c *claim) bool { return c.lock == l })]
		})
		if outer.over == never {
			left = min(left, time.Until(l.ValidUntil())-outer.margin-lossMargin)
		}
		l = outer.under
	}
	if deadline, ok := ctx.Deadline(); ok && left != never {
		left = min(left, time.Until(deadline))
	}
	return min(unlockPatience, max(left/2, 500*time.Millisecond))
}

// unlocked checks that a release was not given up early, which Shutdown must not cause either.
func (a *actor) unlocked(c *claim, began, patience time.Duration, err error) {
	m, now := a.mix, a.mix.now()
	m.locked(func() {
		m.story.add("%s has unlocked: %v", c, err)
		if err == nil || errors.Is(err, redislock.ErrNotHeld) || errors.Is(err, redislock.ErrLost) || m.topology == inQuorum {
			return
		}
		m.later = append(m.later, func() {
			// A ReleaseValue in the holder's manager can end the lock first. The outcome is then that of its wait, not the holder's.
			if slices.ContainsFunc(m.breaks, func(b *breaking) bool { return b.owner == c && errors.Is(b.err, err) }) {
				return
			}
			if m.spared(slowed, began, now) && now < min(c.expires, c.service.closed, began+patience, began+c.ttl/2) {
				m.story.violation("release: that of %s is given up after %v: %v", c, now-began, err)
			}
		})
	})
}

// wait waits for a lock that was started, and holds it. At times it leaves the line by Unlock.
func (a *actor) wait(ctx context.Context, c *claim, l *redislock.Lock) {
	if a.oneIn(8) {
		select {
		case <-uses(l.Settled)():
		case <-time.After(a.upTo(a.mix.pace)):
			a.answered(ctx, c, nil, redislock.ErrReleased)
			_ = l.Unlock() // says that it was not held
			return
		}
	}
	if a.answered(ctx, c, l, uses(l.Wait)().Err) {
		a.hold(c)
	}
}

// do plays a call that runs a function under a lock.
func (a *actor) do(ctx context.Context, c *claim, call func(fn func(context.Context) error) error, body func(context.Context)) error {
	returned, patience := never, unlockPatience
	err := call(func(held context.Context) error {
		a.answered(ctx, c, uses(redislock.FromContext)(held), nil)
		body(held)
		a.ends(c)
		returned, patience = a.mix.now(), a.patienceOfDo(ctx, c)
		a.mix.tell("%s returns", c)
		return nil
	})
	if returned == never {
		a.answered(ctx, c, nil, err)
	} else {
		a.unlocked(c, returned, patience, inside.OutcomeOfRelease(c.lock, err))
		a.judgeRun(c, err)
	}
	return err
}

// working returns the body of a function that only works.
func (a *actor) working(c *claim) func(context.Context) {
	return func(ctx context.Context) { a.work(ctx, c) }
}

// heldThroughout returns the holdings of locks that were certainly in Redis, with a value of the library's, for that time.
func (m *mix) heldThroughout(from, until time.Duration) []*holding {
	return slices.DeleteFunc(slices.Clone(m.holdings), func(t *holding) bool {
		return t.from > from || t.until < until || t.chosen || m.brokenOn(t.key) || m.robbed(t.claim) != never || m.lostWrites(0, until)
	})
}
