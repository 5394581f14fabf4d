package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redislock/redislock"
)

// This file has the acts that concern the locks of others.

// passOn acquires the main key and sends its handle to two workers, like a queue that delivers a job twice.
func (a *actor) passOn() {
	m, c, ctx := a.mix, a.claim("Acquire", mainKey), context.Background()
	if a.oneIn(6) { // a look at the line may be under way when the grant comes
		m.running.Go(func() {
			time.Sleep(10 * time.Millisecond)
			a.strike(func(m *mix) { m.delay(a.service, 150*time.Millisecond) })
		})
	}
	opts := a.options(c, true)
	if a.oneIn(4) {
		opts = append(opts, a.lingering(c))
	}
	l, err := a.manager.Acquire(ctx, mainKey, c.ttl, opts...)
	if !a.answered(ctx, c, l, err) {
		return
	}
	if a.oneIn(2) {
		a.sleep(m.pace)
	}
	text, h := uses(l.Handle)(), &handle{of: c, expires: l.ValidUntil().Sub(a.net.start)}
	if text == "" { // it is lost
		a.unlock(c)
		return
	}
	if !a.oneIn(6) {
		a.ends(c)
		h.detached = uses(l.Detach)() == nil
	}
	m.locked(func() {
		m.story.add("%s gives its handle away, detached: %t", c, h.detached)
		m.handles, c.given, c.kept = append(m.handles, h), m.now(), h.detached
	})
	for i, delay := range []time.Duration{pick(a.random, time.Millisecond, m.pace), pick(a.random, 3*m.pace, 300*time.Millisecond)} {
		worker := m.newActor(fmt.Sprintf("%s/%d", c, i+1), pick(a.random, m.services...), a.random)
		m.running.Go(func() {
			worker.sleep(delay)
			worker.resume(h, text)
		})
	}
	if !h.detached {
		a.work(ctx, c)
		a.unlock(c)
	}
}

func (a *actor) resume(h *handle, text string) {
	m, c := a.mix, a.claim("Resume in "+a.service.name, mainKey)
	m.locked(func() { h.resumes, c.aside = append(h.resumes, c), true })
	ctx, cancel := a.context()
	defer cancel()
	if a.oneIn(12) { // its service is told to stop just now
		a.shutDownSoon(time.Millisecond, time.Hour)
	}
	if l, err := uses(a.manager.Resume)(ctx, text, c.ttl, a.options(c, false)...); a.answered(ctx, c, l, err) {
		a.hold(c)
	}
}

// victim picks a holder of a key.
func (a *actor) victim(key string) (holder redislock.Party, ok bool) {
	info, err := a.manager.Inspect(context.Background(), key)
	if err != nil || len(info.Holders) == 0 {
		return holder, false
	}
	holder = pick(a.random, info.Holders...)
	return holder, !holder.Foreign && holder.ID != "chosen"
}

// breakStuck takes a key from a caller that has got it while its process was stuck, as that is when locks are broken.
func (a *actor) breakStuck() {
	m, key, ctx := a.mix, a.ownKey(), context.Background()
	stuck := m.newActor(key+"/stuck", pick(a.random, m.services...), a.random)
	if stuck.service == a.service {
		return
	}
	first := stuck.claim("Acquire", key)
	if l, err := stuck.manager.Acquire(ctx, key, first.ttl); stuck.answered(ctx, first, l, err) {
		a.sleep(100 * time.Millisecond) // mostly long enough for its manager to listen for notices
		stuck.unlock(first)
	}
	own := a.claim("Acquire", key)
	if l, err := a.manager.Acquire(ctx, key, own.ttl); !a.answered(ctx, own, l, err) {
		return
	}
	reads := stuck.shares() && a.oneIn(3)
	m.running.Go(func() {
		c, start := stuck.claim("Lock or RLock", key), stuck.manager.Lock
		if reads {
			start = stuck.manager.RLock
		}
		stuck.wait(ctx, c, start(ctx, key, c.ttl, stuck.options(c, true)...))
	})
	a.sleep(50 * time.Millisecond)
	a.strike(func(m *mix) { m.pauseFor(stuck.service, upTo(a.random, 150*time.Millisecond)) })
	a.unlock(own)
	if m.topology != inQuorum && a.oneIn(3) {
		a.stealKey(key)
		return
	}
	a.breakKey(key)
	a.briefly(key, false)
}

func (a *actor) breakLock() { a.breakKey(pick(a.random, a.mix.keys...)) }

func (a *actor) breakKey(key string) {
	m := a.mix
	holder, ok := a.victim(key)
	if !ok {
		return
	}
	b := &breaking{key: m.prefix + key, id: holder.ID, called: m.now(), answered: never}
	opts := []redislock.BreakOption{uses(redislock.WithReason)("says " + a.name)}
	if m.topology != inQuorum && a.oneIn(3) {
		b.grace = a.upTo(3 * m.pace)
		opts = append(opts, uses(redislock.WithBreakGrace)(b.grace))
	}
	m.locked(func() {
		m.breaks = append(m.breaks, b)
		m.story.add("%s breaks %s of %s, grace %v", a, key, b.id, b.grace)
	})
	ctx, cancel := a.context()
	defer cancel()
	a.broke(b, uses(a.manager.Break)(ctx, key, b.id, opts...))
}

// broke notes the answer to a call that takes a lock away.
func (a *actor) broke(b *breaking, err error) {
	m := a.mix
	m.locked(func() {
		m.story.add("%s has broken: %v", a, err)
		if b.answered, b.err = m.now(), err; err != nil && !errors.Is(err, redislock.ErrNotHeld) {
			b.answered = never // its request may still arrive
		}
	})
}

// releaseByValue locks with a value of its choice, which any service may release at any moment.
func (a *actor) releaseByValue() {
	a.exclusive(mainKey, func(c *claim) redislock.LockOption {
		c.chosen = true
		value := "value-of-" + c.name
		a.releaseElsewhere(c, mainKey, 2*a.mix.pace, func() string { return value })
		return redislock.WithValue(value)
	})
}

// releaseAtWork has a key released by its value while the holder works, without renewing.
func (a *actor) releaseAtWork() {
	key, ctx := a.ownKey(), context.Background()
	c := a.claim("Acquire", key)
	c.ttl = 2 * a.mix.scale
	var opts []redislock.LockOption
	if c.chosen = a.oneIn(2); c.chosen {
		opts = append(opts, redislock.WithValue("value-of-"+c.name))
	}
	l, err := a.manager.Acquire(ctx, key, c.ttl, opts...)
	if !a.answered(ctx, c, l, err) {
		return
	}
	a.releaseElsewhere(c, key, 50*time.Millisecond, l.Value)
	select {
	case <-l.Done():
	case <-time.After(2 * prompt):
	}
	a.unlock(c)
}

// releaseSeenValue has several callers pass a key on in memory. Any service may release the value of one of them, which
// it asks for while that waits, while it holds the key, or afterwards.
func (a *actor) releaseSeenValue() {
	m, key, ctx, lingers := a.mix, a.ownKey(), context.Background(), a.oneIn(2)
	var callers sync.WaitGroup
	for i, seen := 0, a.random.IntN(3); i < 6; i++ {
		caller := m.newActor(fmt.Sprint(key, "/", i), a.service, a.random)
		c := caller.claim("Lock", key)
		c.ttl = m.scale
		var opts []redislock.LockOption
		if lingers {
			opts = append(opts, a.lingering(c))
		}
		l := a.manager.Lock(ctx, key, c.ttl, opts...)
		if i == seen {
			a.releaseElsewhere(c, key, 10*time.Millisecond, uses(l.Value))
		}
		callers.Go(func() {
			if caller.answered(ctx, c, l, l.Wait().Err) {
				caller.sleep(3 * time.Millisecond)
				caller.unlock(c)
			}
		})
		if lingers { // which a key with waiters does not
			callers.Wait()
		}
	}
	callers.Wait()
}

// releaseElsewhere has some service call ReleaseValue for a claim within d. At times that is the last thing it does.
func (a *actor) releaseElsewhere(c *claim, key string, d time.Duration, valueOf func() string) {
	m := a.mix
	other := m.newActor(c.name+"/other", pick(a.random, m.services...), a.random)
	m.running.Go(func() {
		other.sleep(d)
		value := valueOf()
		if other.sleep(pick(other.random, 1, d)); value == "" { // the call was refused at once
			return
		}
		b := &breaking{key: c.keys[0], owner: c, called: m.now(), answered: never}
		m.locked(func() {
			m.breaks = append(m.breaks, b)
			m.story.add("%s in %s releases %s", other, other.service, value)
		})
		ctx, cancel := context.WithTimeout(context.Background(), pick(other.random, other.upTo(2*time.Millisecond), time.Hour, time.Hour))
		defer cancel()
		other.broke(b, uses(other.manager.ReleaseValue)(ctx, key, value))
		closes := other.oneIn(8)
		m.locked(func() { closes = closes && !m.healed && other.stopped == never && !other.gone })
		if closes {
			m.stop(other.service, 0)
		}
	})
}

func (a *actor) steal() {
	if key := pick(a.random, a.mix.keys...); key != bossKey { // whose holder is taken for a leader
		a.stealKey(key)
	}
}

func (a *actor) stealKey(key string) {
	m := a.mix
	holder, ok := a.victim(key)
	if !ok || holder.Mode != redislock.Exclusive {
		return
	}
	b := &breaking{key: m.prefix + key, id: holder.ID, called: m.now(), answered: never}
	a.exclusive(key, func(c *claim) redislock.LockOption {
		m.locked(func() {
			b.thief, c.aside, m.breaks = c, true, append(m.breaks, b)
			m.story.add("%s steals from %s", c, b.id)
		})
		return uses(redislock.WithSteal)(b.id)
	})
	m.locked(func() {
		if b.err = b.thief.err; b.err == nil || errors.Is(b.err, redislock.ErrNotAcquired) {
			b.answered = b.thief.answered
		}
	})
}

// lead campaigns for a while, or follows who leads.
func (a *actor) lead() {
	m := a.mix
	ctx, cancel := context.WithTimeout(context.Background(), a.upTo(10*m.pace))
	defer cancel()
	var opts []redislock.LockOption
	if m.topology != inQuorum {
		if a.oneIn(3) {
			a.follow(ctx)
			return
		}
		opts = append(opts, uses(redislock.WithProclaim)("I am "+a.name))
	}
	var margin time.Duration
	if a.oneIn(3) {
		margin = m.scale / 3
		opts = append(opts, uses(redislock.WithLossMargin)(margin))
	}
	called := m.now()
	term := func(ctx context.Context) {
		c := a.claim("the function of a leader", bossKey)
		c.called, c.ttl, c.renews, c.aside = called, m.scale, true, true
		c.margin = margin
		a.answered(context.Background(), c, redislock.FromContext(ctx), nil)
		stop := context.AfterFunc(ctx, func() { a.ends(c) })
		defer stop()
		a.work(ctx, c)
		a.ends(c)
	}
	m.tell("%s campaigns", a)
	var err error
	if a.oneIn(3) {
		e, ended := uses(a.manager.Elector)(bossKey, m.scale, opts...), make(chan error)
		go func() { ended <- uses(e.Run)(ctx) }()
		for ctx.Err() == nil {
			if during, _, leads := uses(e.Context)(); leads && uses(e.IsLeader)() {
				term(during)
				break
			}
			a.sleep(m.pace)
		}
		cancel()
		err = <-ended
	} else {
		err = uses(a.manager.Lead)(ctx, bossKey, m.scale, func(ctx context.Context) error { term(ctx); return nil }, opts...)
	}
	m.locked(func() { m.campaigns = append(m.campaigns, campaign{called, m.now()}) })
	m.tell("%s has campaigned: %v", a, err)
	if err != nil && !isOfContext(err) && !errors.Is(err, redislock.ErrClosed) {
		m.violation("answer: the campaign of %s ends with %v", a, err)
	}
}

// follow checks that Leader and Leaders name only somebody who leads, with value and term.
func (a *actor) follow(ctx context.Context) {
	m, last := a.mix, int64(0)
	if leader, err := uses(a.manager.Leader)(ctx, bossKey); err == nil && leader.Foreign {
		m.violation("leader: %s is told of one that is none of the library's", a)
	}
	for leader, err := range uses(a.manager.Leaders)(ctx, bossKey) {
		now, before := m.now(), last
		m.tell("%s sees the leader %q in term %d: %v", a, leader.Value, leader.Token, err)
		if err != nil || leader.ID == "" {
			continue
		}
		last = max(last, leader.Token)
		m.locked(func() {
			m.later = append(m.later, func() {
				complete := strings.HasPrefix(leader.Value, "I am ") && leader.Token > before
				if !complete && m.calm(0, now) && !slices.ContainsFunc(m.services, func(s *service) bool { return s.stopped < now }) {
					m.story.violation("leader: %s sees %q in term %d at %s, after term %d", a, leader.Value, leader.Token, seconds(now), before)
				}
			})
		})
	}
}

// look checks that Inspect and Locks show what is held.
func (a *actor) look() {
	m, ctx, key := a.mix, context.Background(), pick(a.random, a.mix.keys...)
	began := m.now()
	info, failed := uses(a.manager.Inspect)(ctx, key)
	var listed []string
	for info, err := range uses(a.manager.Locks)(ctx, "*") {
		listed, failed = append(listed, info.Key), errors.Join(failed, err)
	}
	now := m.now()
	slices.Sort(listed)
	m.locked(func() {
		m.story.add("%s sees that %s is free: %t, and the locks %v: %v", a, key, info.Free, listed, failed)
		m.later = append(m.later, func() {
			if failed != nil || !m.calm(began, now) { // a scan may miss a key that moves
				return
			}
			for _, t := range m.heldThroughout(began, now) {
				if !slices.Contains(listed, t.key) || info.Key == t.key && info.Free {
					m.story.violation("listing: %s does not see at %s that %s holds %s (%v)", a, seconds(now), t, t.key, t.mode)
				}
			}
		})
	})
}
