package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/ownvalue"
)

// What is true of challenges (G4). The model counts a key as free while it has one.

// A challenge asks a process whether it is alive.
type challenge struct {
	process    *process
	since, due time.Duration
	earlier    time.Duration // until when the key's earlier challenges have rightly held up its waiters
}

// challengeOvertime is how long a key outlasts its challenge.
const challengeOvertime = time.Second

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
	return challenge{t.processes[i], t.now(), due, min(t.heldUpUntil(last), t.now())}
}

// wasChallenged is told that a key was set to a challenge.
func (t *truth) wasChallenged(k *keyTruth, value string, expires int64) {
	c := t.challengeIn(value, t.server.when(expires)-challengeOvertime, k.challenge)
	waits := slices.ContainsFunc(k.attempts, func(a *attempt) bool { return a.queued && a.process == c.process })
	switch {
	case k.owner != nil:
		t.story.violation("G1: a challenge overwrites the lock of %s", k.owner)
	case !waits || c.process == t.current.conn.process:
		t.story.violation("G4: %s challenges %s for %s without a reason", t.current.conn.process, c.process, k.name)
	}
	t.wasFree(k)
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

// checkOneLease checks that a waiter's own check does not grant a lease to a vanished process without a challenge.
func (t *truth) checkOneLease(a *attempt, c *call) {
	if a.process == nil || !a.process.gone || c.script != "acquire" || c.conn.process == a.process {
		return
	}
	const lastSeen = 10 // the argument with which a caller says that it has seen a challenge
	sawChallenge := len(c.args) > lastSeen && c.args[lastSeen] == "challenge"
	answers := a.key.challenge.process == c.conn.process
	if c.claimedPlace() != "" && !sawChallenge && !answers {
		t.story.violation("G4: %s is granted %s when a lease has run out, and its process has vanished", a, a.key.name)
	}
}
