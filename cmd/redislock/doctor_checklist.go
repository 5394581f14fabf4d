//go:build unix

package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file compares masters, replicas and sentinels with the checklist for production.

// checklist lists the settings that together keep a lock to one holder.
const checklist = "https://github.com/redislock/redislock/blob/main/docs/redis.md#checklist-for-production"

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
func (x *examination) followsChecklist() bool { return x.maxTTL > 0 || x.server.replicas.on() }

// compareWithChecklist judges what readSentinels and readShard have read.
func (x *examination) compareWithChecklist() {
	slices.SortFunc(x.masters, func(a, b shard) int { return strings.Compare(a.master.addr, b.master.addr) })
	timeout := x.failoverTimeout()
	for _, m := range x.sentinels {
		x.verdict(m, "sentinel", m.shortTimeout())
	}
	failsOver := x.slots || x.server.failover != nil
	for _, s := range x.masters {
		if !failsOver && s.online == 0 && len(s.replicas) == 0 && !x.server.replicas.on() {
			continue // one server
		}
		x.countReplicas(s)
		if !failsOver && len(s.replicas) == 0 {
			continue
		}
		if !failsOver {
			x.add(s.master.addr, "failover", warning, "not checked: only with --sentinel or --cluster is it known how soon a silent master is replaced. "+
				"That must take %v or more", shortestTimeout)
		}
		common := func(m member) []string {
			return []string{m.oldVersion(), m.wrongMinReplicas(s), m.longLag(timeout), m.shortTimeout(), m.delayedSync()}
		}
		x.verdict(s.master, "master", common(s.master)...) // its trial has covered eviction and rights
		for _, m := range s.replicas {
			x.verdict(m, "replica", append(common(m), m.eviction(), m.missingRights())...)
		}
	}
}

// failoverTimeout returns the shortest time after which any member takes a master for dead, or 0 if none is known.
func (x *examination) failoverTimeout() (shortest time.Duration) {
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

// verdict warns of each of a member's deviations that is not empty, and of what could not be read.
func (x *examination) verdict(m member, role string, deviations ...string) {
	const check = "checklist"
	if m.err != nil {
		deviations = append(deviations, fmt.Sprintf("not checked on this %s: %v", role, m.err))
	}
	deviations = slices.DeleteFunc(deviations, func(text string) bool { return text == "" })
	for _, text := range deviations {
		x.add(m.addr, check, warning, "%s", text)
	}
	if len(deviations) == 0 {
		x.add(m.addr, check, good, "this %s runs with the right settings", role)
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

// harmOf says what comes of requiring the wrong number of replicas.
func harmOf(chosen, right int) string {
	if chosen < right {
		return "a master that is cut off may go on beside its successor"
	}
	return "no lock can be acquired after a failover"
}

// countReplicas checks that a master has enough replicas, and that acquisitions can wait for them.
func (x *examination) countReplicas(s shard) {
	const check = "replicas"
	name, chosen := s.master.addr, x.server.replicas.n
	switch right := s.toRequire(chosen); {
	case s.online < 0:
		x.add(name, check, warning, "not checked: INFO does not list the replicas, so their number is unknown")
	case s.online < chosen:
		x.add(name, check, bad, "%d online, and --replicas is %d, so every acquisition fails: it needs %d replicas, one of them to spare", s.online, chosen, chosen+1)
	case s.online < fewestReplicas:
		x.add(name, check, warning, "%d online: it needs %d replicas, or a failover either stops all locks or can give one two holders. See %s",
			s.online, fewestReplicas, checklist)
	case chosen > 0 && chosen != right:
		x.add(name, check, warning, "%d online, and --replicas is %d, so %s: use %d, also for WithReplicas", s.online, chosen, harmOf(chosen, right), right)
	case s.online < len(s.replicas):
		x.add(name, check, warning, "%d of %d online: bring the others back, or remove them", s.online, len(s.replicas))
	default:
		x.add(name, check, good, "%d online: every program must wait for %d, with WithReplicas or --replicas", s.online, right)
	}

	refused := warning
	if chosen > 0 {
		refused = bad
	}
	if isAnswer(s.waitErr) {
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

// Each of the following methods describes one deviation from the checklist, or returns "".

func (m member) oldVersion() string {
	switch v := m.info["redis_version"]; {
	case m.info == nil: // it was not reached
	case v == "":
		return "not checked: INFO does not tell the version"
	case older(v, "6.0.17"), !older(v, "6.1") && older(v, "6.2.7"):
		return fmt.Sprintf("in Redis %s, scripts ignore %s, so a master that is cut off goes on renewing locks: upgrade to 6.0.17, 6.2.7 or 7", v, minReplicas)
	}
	return ""
}

func (m member) wrongMinReplicas(s shard) string {
	chosen, ok := m.settings[minReplicas]
	right := s.toRequire(chosen)
	if !ok || chosen == right {
		return ""
	}
	return fmt.Sprintf("%s is %d, so %s: set it to %d, with %d replicas", minReplicas, chosen, harmOf(chosen, right), right, right+1)
}

// longLag takes the failover's timeout, or 0 if that is unknown. One that is too short is left to shortTimeout.
func (m member) longLag(timeout time.Duration) string {
	seconds, ok := m.settings[maxLag]
	needed := time.Duration(seconds)*time.Second + lagMargin
	var harm string
	switch {
	case ok && seconds == 0:
		harm = "which switches " + minReplicas + " off"
	case !ok || needed <= max(timeout, shortestTimeout):
		return ""
	case timeout == 0:
		harm = fmt.Sprintf("which is safe only if a failover begins after %v or more, and that was not checked", needed)
	default:
		harm = fmt.Sprintf("and a failover begins after %v, so a master that is cut off may go on beside its successor", timeout)
	}
	return fmt.Sprintf("%s is %d, %s: set it to %d", maxLag, seconds, harm, advisedLag/time.Second)
}

func (m member) shortTimeout() string {
	name, timeout := m.timeout()
	if name == "" || timeout >= shortestTimeout {
		return ""
	}
	return fmt.Sprintf("%s is %d, so a master may be replaced while it still takes writes: set it to %d or more",
		name, timeout.Milliseconds(), shortestTimeout.Milliseconds())
}

func (m member) delayedSync() string {
	if m.settings[syncDelay] == 0 {
		return ""
	}
	return fmt.Sprintf("%s is %d, so as a new master it may refuse renewals for that many seconds more: set it to 0", syncDelay, m.settings[syncDelay])
}

func (m member) eviction() string {
	switch policy := m.info["maxmemory_policy"]; {
	case m.info == nil, policy == "noeviction":
		return ""
	case policy == "":
		return "not checked: INFO does not tell maxmemory-policy"
	default:
		return fmt.Sprintf("maxmemory-policy is %s, so as a master it may evict a lock that is held: set it to noeviction", policy)
	}
}

func (m member) missingRights() string {
	if m.lacks == nil {
		return ""
	}
	return fmt.Sprintf("the user lacks %s, which it needs once this replica is promoted", strings.Join(m.lacks, " "))
}
