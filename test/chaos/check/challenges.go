package check

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/chaos/aof"
	"github.com/redislock/redislock/test/chaos/history"
)

// The times of a challenge, in ms, as docs/protocol.md gives them.
const (
	shortestChallenge = 750
	longestChallenge  = 1500
	overtime          = 1000 // by which the key outlasts it
)

// A challenge asks a manager whether it is alive.
type challenge struct {
	value      string
	from, to   int   // the steps in which it began and ended
	due, moved int64 // when the time to answer is up, in ms: at first, and after the key has moved to other servers
	replaces   *challenge
}

// checkChallenges: a challenge is short, and replaces another only when that is overdue. Its manager's waiters are skipped
// only then, and only if their process could not answer. That it takes the key from no holder is up to checkOwners and
// the Ledger.
func checkChallenges(r *run) {
	const guarantee, checker = "G4", "challenges"
	for _, name := range r.keys {
		key := r.log.Keys[name]
		if key == nil {
			continue
		}
		all := append(challengesIn(key), r.challengesAmongPermits(name)...)
		r.examined(guarantee, checker, len(all))
		for _, c := range all {
			_, latest := r.log.Span(c.from + 1) // see checkProlongations
			switch {
			case !r.steady():
			case c.due > latest+r.lateSecond()+longestChallenge:
				r.violation(guarantee, checker, name, []string{c.value}, "%s lasts at least %d ms", c.value, c.due-latest)
			case c.replaces != nil && c.due-shortestChallenge < c.replaces.moved:
				r.violation(guarantee, checker, name, []string{c.replaces.value, c.value},
					"%s began before %s was overdue", c.value, c.replaces.value)
			}
		}
		for _, f := range key.Facts {
			if f.Skipped {
				r.checkDismissed(name, f, all)
			}
		}
	}
}

// checkDismissed judges a waiter that was skipped without being popped.
func (r *run) checkDismissed(key string, f aof.Fact, all []*challenge) {
	const guarantee, checker = "G4", "nobody dismissed"
	name, _, _ := strings.Cut(f.Value, "~")
	o := r.ops[name]
	if o == nil {
		o = owners{r, key}.op(name)
	}
	if o == nil {
		return
	}
	r.examined(guarantee, checker, 1)
	bad := func(why string) {
		r.violation(guarantee, checker, key, []string{o.name}, "%s was skipped (entry %d) %s", o.name, f.Serial, why)
	}
	at := slices.IndexFunc(all, func(c *challenge) bool {
		return c.value == ownvalue.ChallengePrefix+f.Manager && c.from < f.Step && f.Step <= c.to
	})
	if at < 0 {
		if r.undisturbed(o.process) {
			bad("without a challenge, though nothing was done to its process")
		}
		return
	}
	if r.mayBeCutOff(o.process) || !r.steady() {
		return // it may also have been skipped because it does not listen
	}
	due := all[at].moved
	// The answer passes through the controller's proxy and Redis, so the stalls of other processes count too, unless the
	// controller has stopped them.
	from, to := r.mono(due-shortestChallenge), r.mono(due)
	stalls := r.stallsBeside(func(p *process) bool { return p.disturbed && p != o.process })
	if _, latest := r.log.Span(f.Step); latest+r.lateSecond() < due {
		bad("before its challenge was overdue")
	} else if stalls.overlap(from, to) < (to-from)/2 {
		bad("though its process was neither stopped nor cut off")
	}
}

// mayBeCutOff reports whether the process was killed, or anything may have happened to its connections or servers.
func (r *run) mayBeCutOff(p *process) bool {
	return p.killed != math.MaxInt64 || slices.ContainsFunc(r.Events, func(e history.Event) bool {
		isSignal := e.Target == p.name // the faults of connections are aimed at a slot
		return e.Kind == history.Fault && !isSignal && strings.HasPrefix(p.name, e.Target)
	})
}

// stallsBeside returns when any process did not run, apart from those that are left out.
func (r *run) stallsBeside(leftOut func(*process) bool) (stalls intervals) {
	for _, p := range r.processes {
		if !leftOut(p) {
			stalls.list = append(stalls.list, p.pauses.list...)
		}
	}
	stalls.sort()
	return stalls
}

// challengesIn returns the challenges that were the value of a key.
func challengesIn(key *aof.Key) (all []*challenge) {
	for i, hold := range key.Holds {
		if !ownvalue.IsChallenge(hold.Value) {
			continue
		}
		c := &challenge{value: hold.Value, from: hold.Step, to: math.MaxInt, due: hold.Deadlines[0].At - overtime, moved: hold.Last() - overtime}
		if hold.End != 0 {
			c.to = hold.EndStep
		}
		if i > 0 && key.Holds[i-1].Next == hold.Value && ownvalue.IsChallenge(key.Holds[i-1].Value) && !hold.Again {
			c.replaces = all[len(all)-1]
		}
		all = append(all, c)
	}
	return all
}

// challengesAmongPermits returns the challenges that were sharers of a key.
func (r *run) challengesAmongPermits(key string) (all []*challenge) {
	set := protocol.KeysOf(key).Sharers
	var last *challenge
	for _, e := range r.Entries {
		command, args := e.Args[0], e.Args[1:]
		if !slices.Contains(args, set) {
			continue
		}
		at := slices.IndexFunc(args, func(arg string) bool { return strings.Contains(arg, ":"+ownvalue.ChallengePrefix) })
		switch {
		case command == "ZADD" && at > 0:
			_, value, _ := strings.Cut(args[at], ":")
			due, _ := parseInt(args[at-1])
			c := &challenge{value: value, from: e.Step, to: math.MaxInt, due: due, moved: due}
			if last != nil && last.to >= e.Step {
				c.replaces = last
			}
			all, last = append(all, c), c
		case last != nil && (command == "ZREM" && at > 0 || command == "DEL" || command == "UNLINK"):
			last.to = min(last.to, e.Step)
		}
	}
	return all
}

// checkDelays: a frozen process delays a key by one lease and 2 s at most, however many waiters it has.
func checkDelays(r *run) {
	const guarantee, checker = "G4", "one lease"
	for _, e := range r.Events {
		if e.Kind != history.Delayed {
			continue
		}
		r.examined(guarantee, checker, 1)
		stalls := r.stallsBeside(func(p *process) bool { return p.name == e.Target })
		from, round := e.At-e.Took, e.TTL+int64(2*time.Second)
		allowed := round + int64(r.Slack) + stalls.overlap(from, e.At)
		for _, stall := range stalls.list {
			if min(stall.to, e.At)-max(stall.from, from) > int64(overtime*time.Millisecond-r.Slack) {
				allowed += round // a challenge may have expired unseen
			}
		}
		if e.Took > allowed {
			r.violation(guarantee, checker, e.Key, nil, "the frozen %s delayed a waiter by %s, with leases of %s",
				e.Target, milliseconds(e.Took), milliseconds(e.TTL))
		}
	}
}
