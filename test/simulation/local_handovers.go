package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock"
)

// Callers of one process pass a lock on without contacting Redis, where the key keeps the first caller's owner value
// throughout, so they all belong to that caller's run. local_handover.lua takes them out of the line beforehand.

// A local handover is how it goes with an attempt in this.
type localHandover struct {
	begun   bool       // of an owner: Redis is asked who follows it, or was
	run     []*attempt // of an owner: who was taken out of the line to follow it, in order
	follows *attempt   // in whose run it is to have its turn; nil: in none
	due     int64      // the token that was drawn for that
	base    *attempt   // by whose owner value it has the lock, if that is another's
}

// owner returns the attempt by whose owner value Redis has the key.
func (a *attempt) owner() *attempt {
	if a.base != nil {
		return a.base
	}
	return a
}

func isLocalHandover(args []string) bool {
	return strings.HasPrefix(strings.ToUpper(args[0]), "EVAL") && scriptName(args[1]) == "local_handover"
}

// isAsked is told that a request is on its way to Redis.
func (t *truth) isAsked(args []string) {
	if isLocalHandover(args) {
		t.byValue[args[3+integer(args[2])]].begun = true
	}
}

// wasTaken is told that local_handover.lua takes an attempt out of the line.
func (t *truth) wasTaken(a *attempt) {
	k, c := a.key, t.current
	c.taken = append(c.taken, a)
	if a.process != c.conn.process {
		t.story.violation("G8: %s takes %s out of the line for %s, which is not its own", c.conn.process, a, k.name)
	}
	for _, x := range k.attempts {
		if x.queued && x.order < a.order && !x.ghost && !a.ghost && !a.advanced && (x.order > t.setBack || a.order <= t.setBack) {
			t.story.violation("G2: %s is taken out of the line for %s before %s, who joined it earlier", a, k.name, x)
		}
	}
}

// wereTaken is told that a script has come to its end, which may have drawn tokens for some.
func (t *truth) wereTaken(c *call) {
	if len(c.taken) == 0 {
		return
	}
	base := t.byValue[c.args[0]]
	if c.conn.closed && t.calm(t.now()-time.Second) {
		t.story.violation("G4: a request that comes late takes %s out of the line", c.taken[0])
	}
	if deadline := time.UnixMicro(int64(integer(c.args[2]))); deadline.After(time.Now().AddDate(1, 0, 0)) {
		t.story.violation("G2: a request without a deadline takes %s out of the line", c.taken[0])
	}
	for i, a := range c.taken {
		t.draws++
		a.follows, a.drawn, a.due = base, t.draws, t.fence-int64(len(c.taken)-1-i)
		a.knows = false
		base.run = append(base.run, a)
	}
}

// comesBack reports whether a member that is added to a queue has its place there again, which local_handover.lua had taken from
// it.
func (t *truth) comesBack(a *attempt, key, member string) bool {
	if t.current.script != "local_handover" {
		return false
	}
	if t.current.conn.closed && t.calm(t.now()-time.Second) {
		t.story.violation("G4: a request that comes late puts %s into the line", a)
	}
	place := t.server.store.entries[key].scores[member]
	if order, known := a.places[place]; !known && t.now() < t.behind {
		a.places[place], a.advanced = a.order, true // before those who have joined by a clock that was set back
	} else if !known || order != a.order {
		t.story.violation("G2: %s is put back into the line for %s at another place", a, a.key.name)
	}
	a.excluded = t.excluded(a)
	a.queued, a.follows = true, nil
	t.touch(a.key)
	return true
}

// longestLead is how long after the loss of a key somebody may still pass the lock on: see docs/holding.md.
func longestLead(ttl time.Duration) time.Duration { return ttl / 8 }

// wasPassedOn checks that it is the attempt's turn, as another caller of its process has passed the lock on
// to it.
func (t *truth) wasPassedOn(a, base *attempt, r redislock.Result) {
	k, now := a.key, t.now()
	t.passed++
	a.since = now
	switch {
	case base == nil || a.follows != base:
		t.story.violation("G2: %s has %s by the lock of %v, and was not taken out of the line for that", a, k.name, base)
		return
	case r.Token > a.due: // it may be that of one who has left before it
		t.story.violation("G10: %s has token %d, and %d was drawn for it", a, r.Token, a.due)
	case a.ttl != base.ttl:
		t.story.violation("G6: %s, whose TTL is %v, has %s by the lock of %s, whose TTL is %v", a, a.ttl, k.name, base, base.ttl)
	case k.owner != base && !base.robbed:
		t.story.violation("G1: %s is passed %s on by the lock of %s, and %v holds it", a, k.name, base, k.owner)
	case k.owner != base && now > base.left+longestLead(a.ttl):
		t.story.violation("G1: %s is passed %s on %v after that was taken away", a, k.name, now-base.left)
	}
	a.base, a.follows = base, nil
	earlier := base.run[:slices.Index(base.run, a)]
	t.net.at(now+1, func() { // when those have heard of it whose contexts have ended
		for _, x := range earlier {
			if x.follows == base && x.waiting && !x.aside {
				t.story.violation("G2: %s is passed %s on before %s, who joined the line earlier", a, k.name, x)
			}
		}
	})
}

// whenOver returns when an owner's caller was done with the lock, and all to whom it was passed on; 0: not
// all of them are.
func (a *attempt) whenOver() time.Duration {
	over := a.over
	if over == 0 {
		return 0
	}
	for _, x := range a.run {
		if x.base != a && (x.follows != a || !x.aside) { // who does not look may have it
			continue
		}
		if x.over == 0 {
			return 0
		}
		over = max(over, x.over)
	}
	return over
}

// wasLast reports whether no other caller of the attempt's process waited for its key, or held it, when it was unlocked. Its
// Unlock then has to wait for the release, even if a local handover's call is in flight.
func (a *attempt) wasLast() bool {
	return !slices.ContainsFunc(a.key.attempts, func(x *attempt) bool {
		wasThere := x.called <= a.over && (x.over == 0 || x.over >= a.over)
		return x != a && x.process == a.process && !x.try && wasThere
	})
}

// isPassed reports whether an attempt is overtaken by the caller that is now granted its key: the attempt was taken out
// of the line to get the lock under another's owner value, and is still waiting.
//
// Its place is lost where Redis does not answer until the lease is over, which it is taken to be a little early.
func (t *truth) isPassed(a *attempt) bool {
	return a.follows != nil && !a.follows.robbed && a.alive() &&
		(a.follows.how != expired && t.now()+min(a.ttl/50, 5*time.Millisecond) < t.at(a.follows.lock.ValidUntil()) || t.calm(a.follows.since))
}
