package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/redislock/redislock"
)

// An act is one way to use the library.
type act struct {
	name  string
	play  func(*actor)
	keys  []string // that it locks and others may break
	needs need
}

// A need says which managers can play an act.
type need int

const (
	anyManager need = iota
	notices         // by which deadlocks are found
	noQuorum
	aLine // neither a quorum nor polling
)

func (a act) String() string { return a.name }

const (
	mainKey  = "main"
	poolKey  = "pool"
	bossKey  = "boss"
	memoKey  = "memo"
	poolSize = 3
)

var (
	onMain  = []string{mainKey}
	several = []string{mainKey, "second", "third"}
	nested  = []string{"left", "right"}
)

var acts = []act{
	{"lock", (*actor).lock, onMain, anyManager},
	{"lock", (*actor).lock, onMain, anyManager},
	{"burst", (*actor).burst, onMain, anyManager},
	{"spread", (*actor).spread, several, anyManager},
	{"take turns", (*actor).takeTurns, nil, anyManager},
	{"miss the turn", (*actor).missTurn, nil, anyManager},
	{"read", (*actor).read, onMain, aLine},
	{"alternate", (*actor).alternate, onMain, aLine},
	{"convert", (*actor).convert, onMain, aLine},
	{"permits", (*actor).permits, []string{poolKey}, aLine},
	{"several", (*actor).several, several, anyManager},
	{"reenter", (*actor).reenter, onMain, anyManager},
	{"nest", (*actor).nest, nested, notices},
	{"once", (*actor).once, []string{memoKey}, notices},
	{"retry", (*actor).retry, nil, anyManager},
	{"pass on", (*actor).passOn, onMain, noQuorum},
	{"break", (*actor).breakLock, nil, anyManager},
	{"break", (*actor).breakLock, nil, anyManager},
	{"break the stuck", (*actor).breakStuck, nil, anyManager},
	{"release by value", (*actor).releaseByValue, onMain, anyManager},
	{"release at work", (*actor).releaseAtWork, nil, anyManager},
	{"release a seen value", (*actor).releaseSeenValue, nil, anyManager},
	{"steal", (*actor).steal, nil, noQuorum},
	{"lead", (*actor).lead, []string{bossKey}, anyManager},
	{"look", (*actor).look, nil, anyManager},
}

// lock holds the main key alone, with any option.
func (a *actor) lock() {
	a.exclusive(mainKey, func(c *claim) redislock.LockOption {
		switch n := a.random.IntN(12); {
		case n == 0:
			c.chosen = true
			return uses(redislock.WithValue)("value-of-" + c.name)
		case n == 1:
			return uses(redislock.WithNote)(map[string]string{"job": c.name})
		case n == 2 && a.mix.topology != inQuorum:
			c.minHold = a.upTo(min(5*a.mix.pace, 2*c.ttl))
			if a.mix.forgets {
				c.minHold = min(c.minHold, a.mix.maxTTL())
			}
			return uses(redislock.WithMinHold)(c.minHold)
		case n == 3:
			return a.lingering(c)
		}
		return nil
	})
}

func (a *actor) lingering(c *claim) redislock.LockOption {
	c.linger = 10 * time.Millisecond
	return uses(redislock.WithLinger)(c.linger)
}

// exclusive holds a key by one of the calls for that, with the option that special returns, if any.
func (a *actor) exclusive(key string, special func(*claim) redislock.LockOption) {
	call := pick(a.random, "Lock", "Acquire", "Do", "TryLock", "TryDo")
	c, m := a.claim(call, key), a.manager
	opts := a.options(c, call[0] != 'T')
	if option := special(c); option != nil {
		opts = append(opts, option)
	}
	ctx, cancel := a.context()
	defer cancel()
	switch call {
	case "Lock":
		a.wait(ctx, c, uses(m.Lock)(ctx, key, c.ttl, opts...))
	case "Acquire":
		if l, err := uses(m.Acquire)(ctx, key, c.ttl, opts...); a.answered(ctx, c, l, err) {
			a.hold(c)
		}
	case "TryLock":
		if l, err := uses(m.TryLock)(ctx, key, c.ttl, opts...); a.answered(ctx, c, l, err) {
			a.hold(c)
		}
	case "Do":
		_ = a.do(ctx, c, func(fn func(context.Context) error) error {
			return uses(m.Do)(ctx, key, c.ttl, fn, a.trusting(c, opts)...)
		}, a.working(c))
	case "TryDo":
		_ = a.do(ctx, c, func(fn func(context.Context) error) error {
			ran, err := uses(m.TryDo)(ctx, key, c.ttl, fn, a.trusting(c, opts)...)
			if !ran && err == nil {
				return redislock.ErrNotAcquired
			}
			return err
		}, a.working(c))
	}
}

// briefly holds a key for a moment.
func (a *actor) briefly(key string, lingers bool) {
	c, ctx := a.claim("Acquire", key), context.Background()
	c.ttl = a.mix.scale
	var opts []redislock.LockOption
	if lingers {
		opts = append(opts, a.lingering(c))
	}
	if l, err := a.manager.Acquire(ctx, key, c.ttl, opts...); a.answered(ctx, c, l, err) {
		a.sleep(200 * time.Microsecond)
		a.unlock(c)
	}
}

// burst locks one key again and again, so that it lingers or is passed on in memory.
func (a *actor) burst() {
	lingers := a.oneIn(2)
	for range 2 + a.random.IntN(5) {
		a.briefly(mainKey, lingers)
	}
}

// spread locks keys that are mostly free.
func (a *actor) spread() {
	for range 3 {
		a.briefly(pick(a.random, several...), a.oneIn(4))
		a.sleep(a.mix.pace)
	}
}

// takeTurns has two services lock a key that nobody else uses, in a cluster while its slot moves.
func (a *actor) takeTurns() {
	m, key := a.mix, a.ownKey()
	a.briefly(key, false)
	other := m.newActor(key+"/other", pick(a.random, m.services...), a.random)
	if m.cluster != nil {
		a.strike(func(m *mix) { m.moveSlotOf(key, rand.New(rand.NewPCG(a.random.Uint64(), 0))) })
	}
	m.running.Go(func() {
		other.sleep(15 * time.Millisecond)
		other.briefly(key, false)
	})
	a.briefly(key, false)
}

// missTurn waits for a key that nobody else uses. Its process is paused as its turn comes, and it keeps the lock until that
// expires.
func (a *actor) missTurn() {
	m, key, ctx := a.mix, a.ownKey(), context.Background()
	other := m.newActor(key+"/other", pick(a.random, m.services...), a.random)
	first := other.claim("Acquire", key)
	if l, err := other.manager.Acquire(ctx, key, first.ttl); !other.answered(ctx, first, l, err) {
		return
	}
	c := a.claim("Lock", key)
	l := a.manager.Lock(ctx, key, c.ttl)
	a.sleep(prompt / 5)
	a.strike(func(m *mix) { m.pauseFor(a.service, a.upTo(c.ttl)) })
	m.running.Go(func() { other.unlock(first) }) // which may return long after the waiter is told
	result := l.Wait()
	m.locked(func() { c.unread = m.now() - c.called - result.Waited })
	if a.answered(ctx, c, l, result.Err) {
		<-l.Done()
		a.unlock(c)
	}
}

// waitLate calls Wait long after Lock, as a consumer with a backlog does. Meanwhile the lock may expire, or be broken.
func (a *actor) waitLate() {
	key, ctx, start := a.ownKey(), context.Background(), a.manager.Lock
	if a.shares() && a.oneIn(3) {
		start = a.manager.RLock
	}
	c := a.claim("Lock or RLock, and Wait later,", key)
	a.mix.locked(func() { c.late, c.aside = true, true })
	l := start(ctx, key, c.ttl, a.options(c, true)...)
	if a.sleep(2 * c.ttl); a.oneIn(3) {
		a.breakKey(key)
		a.sleep(prompt)
	}
	lost := errors.Is(l.Err(), redislock.ErrLost)
	err := l.Wait().Err
	if lost && !(errors.Is(err, redislock.ErrNotAcquired) && errors.Is(err, redislock.ErrLost)) {
		a.mix.violation("known loss: %s was lost before Wait, which says: %v", c, err)
	}
	if a.answered(ctx, c, l, err) {
		a.hold(c)
		return
	}
	wasHeld := !l.ValidUntil().IsZero() // a Break can also hit a caller that the restart guard holds back
	if unlocked := l.Unlock(); lost && wasHeld && !errors.Is(unlocked, redislock.ErrLost) {
		a.mix.violation("known loss: %s was lost before Wait, and Unlock says: %v", c, unlocked)
	}
}

func (a *actor) ownKey() string { return fmt.Sprintf("%s-%d", a.name, a.claims) }

// alternate reads and writes in turn.
func (a *actor) alternate() {
	a.read()
	a.briefly(mainKey, false)
	a.read()
}

func (a *actor) read() {
	call := pick(a.random, "RLock", "RDo", "TryRLock")
	c, m := a.claim(call, mainKey), a.manager
	opts := a.options(c, call != "TryRLock")
	ctx, cancel := a.context()
	defer cancel()
	switch call {
	case "RLock":
		a.wait(ctx, c, uses(m.RLock)(ctx, mainKey, c.ttl, opts...))
	case "RDo":
		_ = a.do(ctx, c, func(fn func(context.Context) error) error {
			return uses(m.RDo)(ctx, mainKey, c.ttl, fn, a.trusting(c, opts)...)
		}, a.working(c))
	case "TryRLock":
		if l, err := uses(m.TryRLock)(ctx, mainKey, c.ttl, opts...); a.answered(ctx, c, l, err) {
			a.hold(c)
		}
	}
}

// convert turns a writer into a reader and back.
func (a *actor) convert() {
	m, call, start := a.mix, "Lock", a.manager.Lock
	if a.oneIn(2) {
		call, start = "RLock", a.manager.RLock
	}
	c, ctx := a.claim(call, mainKey), context.Background()
	c.vague = true
	opts := a.options(c, true)
	if call == "Lock" && a.oneIn(4) {
		opts = append(opts, a.lingering(c))
	}
	l := start(ctx, mainKey, c.ttl, opts...)
	if !a.answered(ctx, c, l, l.Wait().Err) {
		return
	}
	writes := call == "Lock"
	for range 1 + a.random.IntN(3) {
		a.sleep(m.pace)
		ctx, cancel := a.context()
		asked, change := m.now(), l.TryUpgrade
		if writes { // it only reads from now on, whatever the answer
			writes, change = false, l.Downgrade
			m.locked(func() {
				if m.endHoldings(c); c.over == never {
					m.holdings = append(m.holdings, &holding{c, c.keys[0], redislock.Shared, 0, asked, asked, never})
				}
			})
		} else if writes = true; a.replicas || m.forgets {
			cancel()
			break
		}
		err := uses(change)(ctx)
		cancel()
		m.tell("%s has changed its mode, to write (%t): %v", c, writes, err)
		switch {
		case errors.Is(err, redislock.ErrInvalidArgument):
			m.violation("answer: %s cannot change its mode: %v", c, err)
			fallthrough
		case err != nil:
			writes = false
		default:
			m.locked(func() { m.endHoldings(c) })
			a.begins(c, asked)
		}
	}
	a.hold(c)
}

func (a *actor) permits() {
	s := uses(a.manager.Semaphore)(poolKey, poolSize)
	call := pick(a.random, "Acquire", "Acquire", "Do", "TryAcquire", "SetLimit")
	if call == "SetLimit" {
		a.setLimit(s)
		return
	}
	c := a.claim(call, poolKey)
	c.weight = 1 + a.random.Int64N(2)
	opts := a.options(c, call != "TryAcquire")
	ctx, cancel := a.context()
	defer cancel()
	acquire := s.Acquire
	switch call {
	case "Do":
		_ = a.do(ctx, c, func(fn func(context.Context) error) error {
			return uses(s.Do)(ctx, c.weight, c.ttl, fn, a.trusting(c, opts)...)
		}, a.working(c))
		return
	case "TryAcquire":
		acquire = s.TryAcquire
	}
	if l, err := uses(acquire)(ctx, c.weight, c.ttl, opts...); a.answered(ctx, c, l, err) {
		a.hold(c)
	}
}

// setLimit sets a limit that no other call sets, and another if that fails.
func (a *actor) setLimit(s *redislock.Semaphore) {
	m := a.mix
	if a.oneIn(6) {
		_, _ = a.manager.Inspect(context.Background(), poolKey) // leaves a connection in the client's pool
		a.strike(func(m *mix) { m.silence(a.service) })
	}
	for range 2 {
		call := &limitCall{limit: -1, called: m.now(), answered: never}
		m.locked(func() {
			if n := len(m.limitCalls); n < len(m.limits) {
				call.limit, m.limitCalls = m.limits[n], append(m.limitCalls, call)
				m.story.add("%s sets the limit to %d", a, call.limit)
			}
		})
		if call.limit < 0 {
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), pick(a.random, a.upTo(20*time.Millisecond), time.Minute))
		err := uses(s.SetLimit)(ctx, call.limit)
		cancel()
		m.locked(func() {
			call.answered, call.err = m.now(), err
			m.story.add("%s has set the limit to %d: %v", a, call.limit, err)
		})
		if err == nil {
			return
		}
	}
}

func (a *actor) several() {
	keys := slices.Clone(several)
	a.random.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	keys = keys[:2+a.random.IntN(2)]
	call := pick(a.random, "LockAll", "DoAll", "TryLockAll")
	c := a.claim(call, keys...)
	opts := append(a.options(c, call != "TryLockAll"), a.optionsOfSeveral(c)...)
	ctx, cancel := a.context()
	defer cancel()
	switch call {
	case "LockAll":
		a.wait(ctx, c, uses(a.manager.LockAll)(ctx, keys, c.ttl, opts...))
		return
	case "TryLockAll":
		if l, err := uses(a.manager.TryLockAll)(ctx, keys, c.ttl, opts...); a.answered(ctx, c, l, err) {
			a.hold(c)
		}
		return
	}
	_ = a.do(ctx, c, func(fn func(context.Context) error) error {
		return uses(a.manager.DoAll)(ctx, keys, c.ttl, fn, a.trusting(c, opts)...)
	}, a.working(c))
}

// optionsOfSeveral returns further options for a call for several keys.
func (a *actor) optionsOfSeveral(c *claim) (opts []redislock.LockOption) {
	if a.oneIn(2) {
		opts = append(opts, uses(redislock.WithYield)())
	}
	if a.oneIn(8) {
		opts = append(opts, redislock.WithNote(map[string]string{"job": c.name}))
	}
	return opts
}

// reenter acquires a key that its session holds.
func (a *actor) reenter() {
	c, ctx := a.claim("Acquire in a session", mainKey), uses(a.manager.Session)(context.Background())
	l, err := a.manager.Acquire(ctx, mainKey, c.ttl, a.options(c, true)...)
	if !a.answered(ctx, c, l, err) {
		return
	}
	a.sleep(a.mix.pace)
	again, opts := a.manager.TryLock, []redislock.LockOption{uses(redislock.WithReentry)()}
	if a.shares() && a.oneIn(3) {
		again = a.manager.TryRLock
	}
	if a.oneIn(3) {
		opts = append(opts, redislock.WithAutoRenew(redislock.UntilUnlock))
	}
	asked := a.mix.now()
	inner, err := again(ctx, mainKey, c.ttl, opts...)
	a.mix.tell("%s has entered again: %v", c, err)
	switch {
	case err != nil:
	case inner.Token() == l.Token():
		a.sleep(a.mix.pace)
		a.mix.tell("%s has left once: %v", c, inner.Unlock())
	case l.Err() == nil:
		a.mix.violation("reentry: %s has the tokens %d and %d", c, l.Token(), inner.Token())
	default: // the first lock was lost, and this is a new one
		second := a.claim("TryLock", mainKey)
		second.called, second.aside = asked, true
		a.answered(ctx, second, inner, nil)
		a.unlock(second)
	}
	a.work(ctx, c)
	a.unlock(c)
}

// nest waits without end for one key while it holds and renews another, in any order. So do others: only the detection
// of deadlocks gets them out.
func (a *actor) nest() {
	first := a.random.IntN(2)
	a.within(context.Background(), nested[first], func(ctx context.Context) {
		if a.oneIn(3) {
			a.memo(ctx)
		} else {
			a.within(ctx, nested[1-first], func(context.Context) {})
		}
	})
}

// within calls f while it holds and renews a key.
func (a *actor) within(ctx context.Context, key string, f func(context.Context)) {
	c := a.claim("Do", key)
	c.under = redislock.FromContext(ctx)
	c.nested = c.under != nil
	_ = a.do(ctx, c, func(fn func(context.Context) error) error { return a.manager.Do(ctx, key, c.ttl, fn, a.renewing(c)) }, func(ctx context.Context) {
		a.sleep(a.mix.pace)
		f(ctx)
	})
}

func (a *actor) once() {
	ctx, cancel := a.context()
	defer cancel()
	a.memo(ctx)
}

// memo asks Once for a value that is kept for a moment after each load. The load may need another lock.
func (a *actor) memo(ctx context.Context, opts ...redislock.LockOption) {
	m, called, outer := a.mix, a.mix.now(), redislock.FromContext(ctx)
	m.tell("%s calls Once", a)
	a.claims++
	loader := m.newActor(a.ownKey()+"/loader", a.service, a.random) // the load may outlast the call
	holds := func(ctx context.Context, step string) *claim {
		c := loader.claim(step, memoKey)
		c.called, c.ttl, c.renews, c.aside, c.under = called, m.scale, true, true, outer
		loader.answered(context.Background(), c, redislock.FromContext(ctx), nil)
		return c
	}
	get := func(ctx context.Context) (value string, found bool, _ error) {
		m.locked(func() { value, found = "loaded", m.now() < m.memoUntil })
		if found && redislock.FromContext(ctx) != outer { // Once has taken the lock, and will not load
			loader.ends(holds(ctx, "the second get of Once"))
		}
		return value, found, nil
	}
	load := func(ctx context.Context) (string, error) {
		c := holds(ctx, "the load of Once")
		if loader.sleep(m.pace); outer == nil && loader.oneIn(2) {
			loader.within(ctx, pick(loader.random, nested...), func(context.Context) {})
		}
		loader.ends(c)
		m.locked(func() { m.memoUntil = m.now() + m.pace })
		return "loaded", nil
	}
	value, err := uses(redislock.Once[string])(ctx, a.manager, memoKey, m.scale, get, load, opts...)
	m.tell("%s has called Once: %v", a, err)
	call := &claim{name: "Once of " + a.name, service: a.service, under: outer, answered: m.now(), err: err}
	m.locked(func() { m.later = append(m.later, func() { m.checkServed(call) }) })
	if err == nil && value != "loaded" || errors.Is(err, redislock.ErrInvalidArgument) || errors.Is(err, redislock.ErrReentrant) {
		m.violation("answer: Once of %s returns %q and %v", a, value, err)
	}
}

// retry cancels a waiter for a key that nobody else uses. What that leaves must not refuse the manager's next call.
func (a *actor) retry() {
	m, key, ctx := a.mix, a.ownKey(), context.Background()
	first := a.claim("TryLock", key)
	first.tries = true
	if l, err := a.manager.TryLock(ctx, key, first.ttl); !a.answered(ctx, first, l, err) {
		return
	}
	short, cancel := context.WithTimeout(ctx, a.upTo(2*time.Millisecond))
	defer cancel()
	waiter := a.claim("Acquire", key)
	if l, err := a.manager.Acquire(short, key, waiter.ttl); a.answered(short, waiter, l, err) {
		a.unlock(waiter)
	}
	a.ends(first)
	released := first.lock.Unlock()
	next := a.claim("TryLock", key)
	next.tries = true
	if l, err := a.manager.TryLock(ctx, key, next.ttl); a.answered(ctx, next, l, err) {
		a.unlock(next)
	}
	m.locked(func() {
		m.later = append(m.later, func() {
			if released == nil && errors.Is(next.err, redislock.ErrNotAcquired) && m.calm(first.called, next.answered) {
				m.story.violation("leftover: %s is refused because of %s, whose call has returned", next, waiter)
			}
		})
	})
}
