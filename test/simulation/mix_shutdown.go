package simulation

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redislock/redislock"
)

// This file plays a Shutdown amid nested calls, and checks which calls a stopping service grants.

// shutDownSoon tells the actor's service to stop within a time, after a delay of up to soon.
func (a *actor) shutDownSoon(soon, within time.Duration) {
	m := a.mix
	m.locked(func() {
		m.after(a.upTo(soon), func() {
			if !m.healed && a.stopped == never && !a.gone {
				a.stopped = m.now()
				go m.stop(a.service, within)
			}
		})
	})
}

// finish plays a job that holds a key of its own, and needs other locks for its steps. Its service is often shut down meanwhile.
func (a *actor) finish() {
	m := a.mix
	a.within(context.Background(), a.ownKey(), func(ctx context.Context) {
		if a.oneIn(2) {
			a.shutDownSoon(2*m.pace, pick(a.random, time.Hour, 4*m.scale, 8*m.pace))
		}
		for range 2 + a.random.IntN(6) {
			a.step(ctx)
			a.sleep(m.pace)
		}
	})
}

// step makes one call with the context of a job, for keys that other acts want too.
func (a *actor) step(ctx context.Context) {
	calls := []string{"Do", "DoAll", "TryLock", "Once"}
	if a.shares() {
		calls = append(calls, "RDo", "Semaphore.Do")
	}
	call, keys, m := pick(a.random, calls...), onMain, a.manager
	switch call {
	case "Once":
		a.memo(ctx, redislock.WithWaitTimeout(a.upTo(4*a.mix.scale)))
		return
	case "DoAll":
		keys = several
	case "Semaphore.Do":
		keys = []string{poolKey}
	}
	c := a.claim(call+" within a job", keys...)
	c.under, c.nested = redislock.FromContext(ctx), true
	opts := a.options(c, call != "TryLock")
	if call == "TryLock" {
		if l, err := m.TryLock(ctx, mainKey, c.ttl, opts...); a.answered(ctx, c, l, err) {
			a.hold(c)
		}
		return
	}
	_ = a.do(ctx, c, func(fn func(context.Context) error) error {
		switch call {
		case "DoAll":
			return m.DoAll(ctx, keys, c.ttl, fn, append(opts, a.optionsOfSeveral(c)...)...)
		case "RDo":
			return m.RDo(ctx, mainKey, c.ttl, fn, opts...)
		case "Semaphore.Do":
			c.weight = 1
			return m.Semaphore(poolKey, poolSize).Do(ctx, c.weight, c.ttl, fn, opts...)
		}
		return m.Do(ctx, mainKey, c.ttl, fn, opts...)
	}, a.working(c))
}

// checkServed checks that a holder's call is not turned away in the first half of a Shutdown.
func (m *mix) checkServed(c *claim) {
	if c.under == nil || !errors.Is(c.err, redislock.ErrClosed) || c.answered >= c.service.serves {
		return
	}
	if slices.ContainsFunc(m.claims, func(outer *claim) bool { return outer.lock == c.under && outer.over > c.answered }) {
		m.story.violation("served: %s is turned away at %s, although its caller holds a lock: %v", c, seconds(c.answered), c.err)
	}
}

// checkTurnedAway checks that a stopping service serves holders for their time, and that it lets no other call begin or wait on.
func (m *mix) checkTurnedAway(c *claim) {
	m.checkServed(c)
	until := c.service.stopped
	if c.under != nil {
		until = c.service.serves
	}
	switch {
	case c.lock != nil && c.called > until:
		m.story.violation("turned away: %s is granted, although it has called after %s", c, seconds(until))
	case c.tries, c.aside: // a try waits for its answer, and Shutdown waits for Resume
	case c.answered-c.unread > max(c.called, until)+prompt:
		m.story.violation("turned away: %s waits until %s, although its service has stopped for it at %s", c, seconds(c.answered), seconds(until))
	}
}
