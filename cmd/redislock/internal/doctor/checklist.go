//go:build unix

package doctor

import (
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/cmd/redislock/internal/connect"
)

// This file compares masters, replicas and sentinels with the checklist for production.

// Checklist lists the settings that together keep a lock to one holder.
const Checklist = "https://github.com/redislock/redislock/blob/main/docs/redis.md#checklist-for-production"

// The checklist's values.
const (
	fewestReplicas  = 2
	advisedLag      = 2 * time.Second
	shortestTimeout = 5 * time.Second // after which a silent master is replaced

	// lagMargin is by how much that timeout must exceed the lag. Redis counts the lag in whole seconds, and checks it
	// once a second, so a master that is cut off takes writes for up to 2 s longer.
	lagMargin = shortestTimeout - advisedLag
)

// followsChecklist reports whether the user has named one of the checklist's options.
func (x *Examination) followsChecklist() bool { return x.MaxTTL > 0 || x.server.Replicas.On() }

// compareWithChecklist judges what readSentinels and readShard have read.
func (x *Examination) compareWithChecklist() {
	slices.SortFunc(x.masters, func(a, b shard) int { return strings.Compare(a.master.addr, b.master.addr) })
	timeout := x.failoverTimeout()
	for _, m := range x.sentinels {
		x.verdict(m, "sentinel", m.compareTimeout(x.MaxTTL), m.compareReach(), m.compareQuorum(), m.compareMaster(x.sentinels))
	}
	failsOver := x.slots || x.server.Failover != nil
	for _, s := range x.masters {
		switch {
		case failsOver:
			x.countReplicas(s)
			x.checkFailover(s)
			x.compareMembers(s, timeout)
		case len(s.replicas) > 0:
			x.countReplicas(s)
			x.add(s.master.addr, "failover", warning, "not checked: only with --sentinel or --cluster is it known how soon a silent master is replaced. "+
				"That must take %v or more", shortestTimeout)
			x.compareMembers(s, timeout)
		case s.online != 0 || x.server.Replicas.On(): // it may have replicas, or needs some
			x.countReplicas(s)
		}
	}
}

// checkFailover warns if a master may have replaced one that is still running, or cannot be replaced itself.
func (x *Examination) checkFailover(s shard) {
	if s.isStalled(x.server.Replicas.N) {
		x.add(s.master.addr, "failover", warning, "if it has replaced another master, give it no fresh replica while "+
			"that one is away with a replica of its own: both could then grant the same lock. If it will not return, stop it for good first")
	}
	if x.server.Failover != nil && len(s.replicas) > 0 && !slices.ContainsFunc(s.replicas, x.mayPromote) {
		x.add(s.master.addr, "failover", warning, "replica-priority is 0 on every replica, so none can replace this master: set it to 100")
	}
}

// compareMembers gives a verdict on a master and on each of its replicas.
func (x *Examination) compareMembers(s shard, timeout time.Duration) {
	common := func(m member) []comparison {
		return []comparison{
			m.compareVersion(), m.compareMinReplicas(s), m.compareLag(timeout), m.compareTimeout(x.MaxTTL),
			m.compareSyncDelay(), m.compareMigration(),
		}
	}
	x.verdict(s.master, "master", append(common(s.master), s.master.compareTools())...) // its trial has covered eviction and rights
	for _, m := range s.replicas {
		all := append(common(m), m.compareEviction(), m.compareRights())
		if x.mayPromote(m) {
			all = append(all, m.compareChain(), m.compareTools())
		}
		x.verdict(m, "replica", all...)
	}
}

// mayPromote reports whether a failover may choose this replica. A cluster ignores replica-priority.
func (x *Examination) mayPromote(replica member) bool {
	return x.slots || replica.info["slave_priority"] != "0"
}

// failoverTimeout returns the shortest time after which any member takes a master for dead, or 0 if none is known.
func (x *Examination) failoverTimeout() (shortest time.Duration) {
	all := slices.Clone(x.sentinels)
	for _, s := range x.masters {
		all = append(all, s.members()...)
	}
	for _, m := range all {
		if name, timeout := m.timeout(); name != "" && (shortest == 0 || timeout < shortest) {
			shortest = timeout
		}
	}
	return shortest
}

// verdict warns of a member's deviations, and of what could not be read. An all-clear names what was compared.
func (x *Examination) verdict(m member, role string, comparisons ...comparison) {
	const check = "checklist"
	var passed []string
	deviant := false
	for _, c := range comparisons {
		if c.deviation != "" {
			deviant = true
			x.add(m.addr, check, warning, "%s", c.deviation)
		} else if c.passed != "" {
			passed = append(passed, c.passed)
		}
	}
	switch list := strings.Join(passed, ", "); {
	case m.err != nil && list == "":
		x.add(m.addr, check, warning, "not checked on this %s: %v", role, m.err)
	case m.err != nil:
		x.add(m.addr, check, warning, "not checked on this %s: %v. It passes these checks: %s", role, m.err, list)
	case !deviant:
		x.add(m.addr, check, good, "this %s passes these checks: %s", role, list)
	}
}

// toRequire returns how many replicas a write should need, given the present choice: one fewer than there are. A replica
// that is down may or may not come back, so a choice is right with or without it.
func (s shard) toRequire(chosen int) int {
	if s.online < 0 {
		return max(chosen, 1)
	}
	return max(min(chosen, len(s.replicas)-1), s.online-1, 1)
}

// isStalled reports whether the master has too few replicas to grant a lock, if acquisitions wait for that many. After
// a failover, that may be all that keeps it from granting locks beside the old master.
func (s shard) isStalled(chosen int) bool {
	return s.online >= 0 && s.online < max(chosen, s.master.settings[minReplicas], 1)
}

// What comes of requiring the wrong number of replicas, if the rest of the checklist is followed.
const (
	tooFewToWrite = "a master that is cut off may go on beside its successor"
	tooFewToWait  = "a replaced master that wakes from a freeze while it is cut off may give a lock a second holder"
	tooMany       = "no lock can be acquired after a failover"
)

// countReplicas checks that a master has enough replicas, and that acquisitions can wait for them.
func (x *Examination) countReplicas(s shard) {
	const check = "replicas"
	name, chosen := s.master.addr, x.server.Replicas.N
	switch right := s.toRequire(chosen); {
	case s.online < 0:
		x.add(name, check, warning, "not checked: INFO does not list the replicas, so their number is unknown")
	case s.online < chosen:
		x.add(name, check, bad, "%d online, and --replicas is %d, so every acquisition fails: it needs %d replicas, one of them to spare", s.online, chosen, chosen+1)
	case s.online < fewestReplicas:
		x.add(name, check, warning, "%d online: it needs %d replicas, or a failover either stops all locks or can give one two holders. See %s",
			s.online, fewestReplicas, Checklist)
	case chosen > 0 && chosen != right:
		harm := tooMany
		if chosen < right {
			harm = tooFewToWait
		}
		x.add(name, check, warning, "%d online, and --replicas is %d, so %s: use %d, also for WithReplicas", s.online, chosen, harm, right)
	case s.online < len(s.replicas):
		x.add(name, check, warning, "%d of %d online: bring the others back, or remove them", s.online, len(s.replicas))
	default:
		x.add(name, check, good, "%d online: every program must wait for %d, with WithReplicas or --replicas. Otherwise %s", s.online, right, tooFewToWait)
	}

	refused := warning
	if chosen > 0 {
		refused = bad
	}
	if connect.IsAnswer(s.waitErr) {
		x.add(name, check, refused, "WAIT fails (%v), and so does every acquisition with WithReplicas or --replicas: the user needs +wait", s.waitErr)
	} else if s.waitErr != nil {
		x.add(name, check, warning, "not checked: WAIT gets no reply: %v", s.waitErr)
	}
}

// timeout returns the setting after which a member takes a master for dead. The name is empty if it has none.
func (m member) timeout() (name string, value time.Duration) {
	for _, name := range []string{downAfter, nodeTimeout} {
		if ms, ok := m.settings[name]; ok {
			return name, time.Duration(ms) * time.Millisecond
		}
	}
	return "", 0
}
