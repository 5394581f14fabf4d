package simulation

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/simulation/sharers"
)

// In some stories there are keys beside the others that readers, writers and holders of permits
// are after together. What is true of them is in a Ledger, which is told of each command that
// changes them.

// sharedKeys are these. They go by names of which no other key has a part.
var sharedKeys = []string{"shared-1", "shared-2"}

// isShared reports whether a key is one of them, or kept beside one.
func isShared(key string) bool { return strings.Contains(key, "shared-") }

const permits = 5 // of each key

// A share is a call for such a key, or for several.
type share struct {
	name         string
	process      *process
	keys         []string
	ttl          time.Duration
	mode         uint8 // as protocol.Member.Kinds has it
	weight       int64
	called, over time.Duration // over: when its caller was done; 0: not yet
	lock         *redislock.Lock
	values       int

	waiting  bool // for its turn, for as long as it takes
	granted  bool
	unlocked bool
	done     bool
	refused  bool // its upgrade
	robbed   bool // a fault took a key away
	ghost    bool // a request for it was delivered when its caller had gone, or by a dead connection
}

func (s *share) String() string { return s.name }

// value returns another owner value for the same call.
func (s *share) value() string {
	s.values++
	if s.values == 1 {
		return s.name
	}
	return fmt.Sprintf("%s~%d", s.name, s.values)
}

// shares is what is true of the shared keys.
type shares struct {
	*truth
	ledgers map[string]*sharers.Ledger
	byName  map[string]*share
	asked   map[string]challenge // the last one of each key
	changed bool
	setBack time.Duration // when the clock was, at last
}

func newShares(t *truth) *shares {
	s := &shares{truth: t, ledgers: make(map[string]*sharers.Ledger), byName: make(map[string]*share), asked: make(map[string]challenge)}
	for _, key := range sharedKeys {
		s.ledgers[key] = &sharers.Ledger{Owners: s, Broken: func(guarantee, text string, _ ...string) {
			s.story.violation("%s: %s: %s", guarantee, key, text)
		}}
	}
	return s
}

// Name, Kept and Hears are what the Ledger asks.
func (s *shares) Name(value string) string {
	name, _, _ := strings.Cut(value, "~")
	if s.byName[name] == nil {
		return ""
	}
	return name
}

func (s *shares) Kept(name string, _ sharers.Step) string {
	if a := s.byName[name]; a != nil && s.believes(a) {
		return fmt.Sprintf("and believes to hold it until %s", seconds(s.at(a.lock.ValidUntil())))
	}
	return ""
}

func (s *shares) Hears(name string) bool {
	a := s.byName[name]
	return a != nil && s.listens(a.process) && !a.ghost && a.called >= s.setBack &&
		s.now() > a.process.listens+slack // else the key may have come free before, and the waiter looks only now
}

func (s *shares) believes(a *share) bool {
	return a.granted && !a.unlocked && !a.done && !a.robbed && !a.process.gone && s.now() < s.at(a.lock.ValidUntil())
}

// running is told of a script for a shared key.
func (s *shares) running(c *call, value string) {
	if a := s.byName[s.Name(value)]; a != nil && (c.conn.closed || c.acquires() && a.over != 0) {
		a.ghost = true
	}
}

// ended is told that a command, or a script, has done what it does.
func (s *shares) ended(c *call) {
	if !s.changed {
		return
	}
	s.changed = false
	if c.byFault {
		s.rob()
	}
	now := s.server.store.ms()
	step := sharers.Step{From: now, To: now, Lost: c.byFault}
	if c.acquires() {
		step.Unsure = c.claimedPlace() == "?"
		step.Claims, _ = strconv.ParseFloat(c.claimedPlace(), 64)
	}
	if c.script == "release" {
		step.Leaves = c.args[3]
	}
	for _, key := range sharedKeys {
		l, names := s.ledgers[key], protocol.KeysOf(key)
		state := sharers.State{Sharers: s.set(names.Sharers), Queue: s.set(names.Queue)}
		if e := s.server.store.entries[key]; e != nil {
			state.Value, state.Ends = e.text, e.expires
		}
		if value, ends := state.Challenge(); value != "" && s.server.when(ends) != s.asked[key].due {
			s.asked[key] = s.challengeIn(value, s.server.when(ends), s.asked[key])
		}
		grants, held := l.Grants, l.Held(now)
		l.Step(state, step)
		if l.Grants > grants && !held {
			s.wasFree(key, l)
		}
		if a := s.byName[s.Name(state.Value)]; a != nil && a.refused {
			s.story.violation("G9: %s has %s alone, and was told that it cannot", a, key)
		}
	}
}

func (s *shares) set(key string) map[string]float64 {
	if e := s.server.store.entries[key]; e != nil {
		return maps.Clone(e.scores)
	}
	return nil
}

// rob notes that leases may be over earlier than was promised.
func (s *shares) rob() {
	for _, a := range s.byName {
		a.robbed = true
	}
}

// wasFree checks how long a key was free while somebody waited for it.
func (s *shares) wasFree(key string, l *sharers.Ledger) {
	if l.Free == 0 {
		return // nobody has had it before
	}
	for _, a := range s.byName {
		if s.healed == 0 || !a.waiting || !slices.Contains(a.keys, key) || !s.listens(a.process) || a.process.closing {
			continue
		}
		since := max(s.server.when(l.Free), s.heldUpUntil(s.asked[key]), s.healed, a.called, a.process.listens)
		if idle := s.now() - since; len(a.keys) == 1 && idle > time.Second+slack {
			s.story.violation("G5: %s was free for %v while %s waited", key, idle, a)
		}
	}
}

// wasGranted checks what the library says as somebody gets in.
func (s *shares) wasGranted(a *share, l *redislock.Lock) {
	a.lock, a.waiting, a.granted = l, false, true
	until := s.at(l.ValidUntil())
	s.story.add("%s holds %s until %s, tokens %v", a, a.keys, seconds(until), l.Tokens())
	s.checkLease(a)
	for _, b := range s.byName {
		if b != a && s.believes(b) && !a.robbed {
			s.checkBeside(a, b)
		}
	}
}

// checkLease checks that a lock does not count on more than Redis grants.
func (s *shares) checkLease(a *share) {
	until := s.at(a.lock.ValidUntil())
	if a.robbed || until <= s.now() {
		return
	}
	for _, key := range a.keys {
		last := time.Duration(0)
		for _, h := range s.ledgers[key].Has(a.name) {
			last = max(last, s.server.when(h.Ends))
		}
		if until > last {
			s.story.violation("G6: %s counts on %s until %s, and Redis has it until %s", a, key, seconds(until), seconds(last))
		}
	}
}

// checkBeside checks that two may hold a key at a time, and all of them together.
func (s *shares) checkBeside(a, b *share) {
	for _, key := range a.keys {
		if !slices.Contains(b.keys, key) {
			continue
		}
		if a.mode != b.mode || a.mode == 1 {
			s.story.violation("G14: %s and %s both hold %s, in modes %d and %d", b, a, key, b.mode, a.mode)
		}
		taken := int64(0)
		for _, x := range s.byName {
			if x.mode == 3 && slices.Contains(x.keys, key) && s.believes(x) {
				taken += x.weight
			}
		}
		if taken > permits {
			s.story.violation("G15: %d permits of %s are held as %s gets its own", taken, key, a)
		}
	}
}

func (s *shares) isDone(a *share, err error) {
	a.done = true
	if until := s.at(a.lock.ValidUntil()); !a.unlocked && !a.process.gone && s.now() > until {
		s.story.violation("G7: %s is told of the loss %v after its ValidUntil: %v", a, s.now()-until, err)
	}
}

// isOver is told that a call is done with its keys: by an Unlock that has returned nil, or as it
// has failed.
func (s *shares) isOver(a *share, what string) {
	for _, key := range a.keys {
		if held := s.ledgers[key].Has(a.name); len(held) > 0 && s.server.store.ms() < held[0].Ends && !s.excused(a) && s.calm(a.called) {
			s.story.violation("G16: %s %s, and has %s still", a, what, key)
		}
	}
}

func (s *shares) excused(a *share) bool {
	return a.robbed || a.ghost || a.process.gone || a.process.closing || s.troubled && a.over < s.healed
}

// isClean checks what is left when all processes have closed.
func (s *shares) isClean() {
	now := s.server.store.ms()
	for _, key := range sharedKeys {
		for name, a := range s.byName {
			for _, h := range s.ledgers[key].Has(name) {
				if h.Ends > now && !a.process.unclean && !a.ghost && !a.process.gone && a.over > s.healed {
					s.story.violation("G9: %s of %s is left in Redis", key, a)
				}
			}
		}
	}
}

// share makes a call for shared keys, in one of the ways in which programs do.
func (c *caller) share(name string) {
	s := c.truth.shares
	a := &share{name: name, process: c.process, mode: 1, weight: 1, waiting: true, keys: sharedKeys[c.random.IntN(2):][:1]}
	a.ttl = max((c.scale/10 + time.Duration(c.random.Int64N(int64(c.scale)))).Truncate(time.Millisecond), 20*time.Millisecond)
	c.locked(func() {
		for c.process.ttls[a.ttl] { // two readers of one process who want the same may be one in Redis
			a.ttl += time.Millisecond
		}
		c.process.ttls[a.ttl] = true
	})
	ctx, cancel := c.context()
	defer cancel()
	ctx = ownvalue.WithEach(ctx, a.value)
	m, key, n := c.process.manager, a.keys[0], c.random.IntN(10)
	var opts []redislock.LockOption
	if c.random.IntN(4) == 0 {
		opts = append(opts, redislock.WithAutoRenew(a.ttl+time.Duration(c.random.Int64N(int64(3*a.ttl)))))
	}
	var call func() (*redislock.Lock, error)
	what := "acquires"
	switch {
	case n < 4:
		a.mode, what = 2, "reads"
		call = func() (*redislock.Lock, error) {
			l := m.RLock(ctx, key, a.ttl, opts...)
			return l, l.Wait().Err
		}
	case n < 5:
		a.mode, a.waiting, what = 2, false, "tries to read"
		call = func() (*redislock.Lock, error) { return m.TryRLock(ctx, key, a.ttl, opts...) }
	case n < 7:
		a.mode, a.weight, what = 3, 1+c.random.Int64N(3), "wants permits of"
		call = func() (*redislock.Lock, error) {
			return m.Semaphore(key, permits).Acquire(ctx, a.weight, a.ttl, opts...)
		}
	case n < 8:
		a.keys, what = sharedKeys, "acquires all"
		call = func() (*redislock.Lock, error) {
			l := m.LockAll(ctx, a.keys, a.ttl, opts...)
			return l, l.Wait().Err
		}
	default:
		call = func() (*redislock.Lock, error) { return m.Acquire(ctx, key, a.ttl, opts...) }
	}
	c.locked(func() {
		a.called = s.now()
		s.byName[a.name] = a
		s.story.add("%s %s %v, weight %d, ttl %v", a, what, a.keys, a.weight, a.ttl)
	})
	l, err := call()
	c.locked(func() {
		a.waiting = false
		if err != nil {
			a.over = s.now()
			s.story.add("%s does not get %v: %v", a, a.keys, err)
			s.net.at(a.over+2*slack, func() { s.isOver(a, "has failed") }) // as who waited leaves the line meanwhile
			c.checkPromptly(ctx, a, err)
		} else if !c.process.gone {
			s.wasGranted(a, l)
		}
	})
	if err != nil || c.over() {
		return
	}
	c.done.Go(func() {
		<-l.Done()
		err := l.Err()
		c.locked(func() { s.isDone(a, err) })
	})
	c.sleep(a.ttl / 2)
	if a.mode != 3 && len(a.keys) == 1 && c.random.IntN(3) == 0 && !c.over() {
		c.convert(a, l)
		c.sleep(a.ttl / 2)
	}
	if c.random.IntN(4) == 0 && !c.over() {
		err := l.Extend(ctx, a.ttl)
		c.locked(func() {
			s.story.add("%s has extended %v: %v", a, a.keys, err)
			if !a.done && !c.process.gone {
				s.checkLease(a)
			}
		})
		c.sleep(a.ttl)
	}
	if c.over() {
		return
	}
	c.locked(func() {
		a.unlocked, a.over = true, s.now()
		s.story.add("%s unlocks %v", a, a.keys)
	})
	err = l.Unlock()
	c.locked(func() {
		s.story.add("%s has unlocked %v: %v", a, a.keys, err)
		if err == nil && !c.process.gone {
			s.isOver(a, "has unlocked")
		}
	})
}

// checkPromptly checks that a context that ends is heeded: at once for one key, after 100 ms for
// several.
func (c *caller) checkPromptly(ctx context.Context, a *share, err error) {
	deadline, ok := ctx.Deadline()
	if late := time.Since(deadline); ok && errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil &&
		late > time.Duration(len(a.keys)-1)*100*time.Millisecond {
		c.truth.story.violation("the call of %s has ended %v after its context", a, late)
	}
}

// convert turns a writer's lock into a reader's, or back. A caller that downgrades stops writing at once; one that
// upgrades starts writing once it has the answer.
func (c *caller) convert(a *share, l *redislock.Lock) {
	s := c.truth.shares
	ctx, cancel := context.WithTimeout(ownvalue.WithEach(context.Background(), a.value), a.ttl)
	defer cancel()
	if a.mode == 1 {
		c.locked(func() {
			a.mode = 2
			s.story.add("%s turns its lock of %v into a reader's", a, a.keys)
		})
		err := l.Downgrade(ctx)
		c.locked(func() { s.story.add("%s has done so: %v", a, err) })
		return
	}
	c.locked(func() { s.story.add("%s wants to write %v", a, a.keys) })
	err := l.TryUpgrade(ctx)
	c.locked(func() {
		s.story.add("%s may: %v", a, err)
		a.refused = errors.Is(err, redislock.ErrNotAcquired)
		if err != nil {
			return
		}
		a.mode = 1
		for _, b := range s.byName {
			if b != a && s.believes(a) && s.believes(b) {
				s.checkBeside(a, b)
			}
		}
	})
}
