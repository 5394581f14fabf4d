package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// What is true of challenges (G4). The model counts a key as free while it has one.

// A challenge asks a process whether it is alive.
type challenge struct {
	process    *process
	since, due time.Duration
	earlier    time.Duration // until when the key's earlier challenges have rightly held up its waiters
	inKey      bool          // it is still the value of an exclusive key
}

// The times that docs/protocol.md gives.
const (
	fullChallenge     = 1500 * time.Millisecond
	shortChallenge    = 750 * time.Millisecond
	challengeOvertime = time.Second            // by which a key outlasts its challenge
	checkInterval     = 500 * time.Millisecond // for which the end of a short lease may go unnoticed
	shortestTurn      = 100 * time.Millisecond
)

// lastSeen returns what the caller of acquire.lua or join.lua says of the last holder.
func (c *call) lastSeen() string {
	switch {
	case c.script == "join":
		return c.args[4]
	case len(c.args) > 10:
		return c.args[10]
	}
	return ""
}

// hearing returns the waiters for a key that the running script can notify, in order.
func (t *truth) hearing(k *keyTruth) (line []protocol.Member) {
	queue := t.server.store.entries[protocol.QueueOf(k.name)]
	if queue == nil {
		return nil
	}
	for _, member := range queue.sorted() {
		m, _ := protocol.ParseMember(member)
		if m.Manager == t.current.conn.process.id || t.server.listeners(grantChannel+m.Manager) > 0 {
			line = append(line, m)
		}
	}
	return line
}

// suspect returns the manager that the call is to challenge in a line of exclusive waiters, or "". missed says that the
// call has found an unanswered challenge.
func (c *call) suspect(line []protocol.Member, missed bool) string {
	caller, lapsed, first := c.conn.process.id, c.lastSeen(), fullChallenge
	if missed {
		lapsed, first = "", shortChallenge
	} else if lapsed == "" && len(line) > 0 {
		lapsed = line[0].Manager
	}
	turns, least := time.Duration(0), shortestTurn
	for _, m := range line {
		least = min(max(least, m.TTL), checkInterval)
		if m.Manager == lapsed && lapsed != caller {
			turns += max(m.TTL, least)
		}
	}
	if turns > fullChallenge {
		return lapsed
	}
	ahead, managers := time.Duration(0), make(map[string]bool)
	for _, m := range line {
		if m.Manager == caller {
			break
		}
		managers[m.Manager] = true
		if ahead += m.TTL; ahead > first+time.Duration(len(managers)-1)*shortChallenge {
			return line[0].Manager
		}
	}
	return ""
}

// mayBeSilent reports whether the process had a reason not to answer at once.
func (t *truth) mayBeSilent(c challenge) bool {
	return c.process != nil && (c.process.gone || c.process.closing || !t.calm(c.since))
}

// heldUpUntil returns until when a challenge, or one before it, may rightly keep the waiters from the key.
func (t *truth) heldUpUntil(c challenge) time.Duration {
	if !t.mayBeSilent(c) {
		return c.earlier
	}
	return c.due
}

// challengeIn returns the challenge that a value stands for, which begins now and follows last.
func (t *truth) challengeIn(value string, due time.Duration, last challenge) challenge {
	id := strings.TrimPrefix(value, ownvalue.ChallengePrefix)
	i := slices.IndexFunc(t.processes, func(p *process) bool { return p.id == id })
	return challenge{process: t.processes[i], since: t.now(), due: due, earlier: min(t.heldUpUntil(last), t.now())}
}

// wasChallenged is told that a key was set to a challenge.
func (t *truth) wasChallenged(k *keyTruth, value string, expires int64) {
	c := t.challengeIn(value, t.server.when(expires)-challengeOvertime, k.challenge)
	waits := slices.ContainsFunc(k.attempts, func(a *attempt) bool { return a.queued && a.process == c.process })
	switch {
	case k.owner != nil:
		t.story.violation("G1: a challenge overwrites the lock of %s", k.owner)
	case !waits || c.process.id != t.current.suspect(t.hearing(k), k.challenge.inKey):
		t.story.violation("G4: %s challenges %s for %s without a reason", t.current.conn.process, c.process, k.name)
	}
	t.wasFree(k)
	c.inKey = true
	k.challenge = c
	t.server.expireLater(expires)
}

// wasDismissed is told that a waiter was skipped by acquire.lua although its process listens.
func (t *truth) wasDismissed(a *attempt) {
	c := a.key.challenge
	if c.process != a.process || !t.mayBeSilent(c) {
		t.story.violation("G4: %s is skipped, and its process has missed no challenge", a)
	}
	a.skipped, a.wasOut = true, true
}

// checkOneLease checks that a waiter's own check does not grant a lease to a vanished process where a challenge is due.
func (t *truth) checkOneLease(a *attempt, c *call) {
	if a.process == nil || !a.process.gone || c.script != "acquire" || c.conn.process == a.process {
		return
	}
	line := slices.Insert(t.hearing(a.key), 0, protocol.Member{Manager: a.process.id, TTL: a.ttl.Truncate(time.Millisecond)})
	sawChallenge := c.lastSeen() == "challenge"
	answers := a.key.challenge.process == c.conn.process
	if c.claimedPlace() != "" && !sawChallenge && !answers && c.suspect(line, a.key.challenge.inKey) != "" {
		t.story.violation("G4: %s is granted %s when a lease has run out, and its process has vanished", a, a.key.name)
	}
}
