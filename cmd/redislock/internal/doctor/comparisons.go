//go:build unix

package doctor

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file has the rules by which checklist.go judges one member.

// A comparison is the outcome of one rule. It is zero if the rule does not apply, or its subject could not be read.
type comparison struct {
	passed    string // what was compared, and found right
	deviation string // what is wrong, and the remedy
}

func passes(subject string) comparison { return comparison{passed: subject} }

func deviates(format string, args ...any) comparison {
	return comparison{deviation: fmt.Sprintf(format, args...)}
}

func (m member) compareVersion() comparison {
	const tooOld = "in Redis %s, scripts ignore " + minReplicas + ", so a master that is cut off goes on renewing locks: upgrade to %s"
	switch v := m.info["redis_version"]; {
	case m.info == nil: // it was not reached
		return comparison{}
	case v == "":
		return deviates("not checked: INFO does not tell the version")
	case older(v, "6.0.17"):
		return deviates(tooOld, v, "6.0.17, 6.2.7 or 7")
	case !older(v, "6.1") && older(v, "6.2.7"):
		return deviates(tooOld, v, "6.2.7 or 7")
	}
	return passes("version")
}

// compareMinReplicas falls back on INFO, which counts good replicas only if neither that setting nor the lag is 0.
func (m member) compareMinReplicas(s shard) comparison {
	const wrong = minReplicas + " is %d, so %s: set it to %d, with %d replicas"
	chosen, ok := m.settings[minReplicas]
	switch right := s.toRequire(chosen); {
	case ok && chosen < right:
		return deviates(wrong, chosen, tooFewToWrite, right, right+1)
	case ok && chosen > right:
		return deviates(wrong, chosen, tooMany, right, right+1)
	case ok && s.online >= 0: // the right value depends on that number
		return passes(minReplicas)
	case m.info["min_slaves_good_slaves"] != "":
		return passes(minReplicas + " is on")
	case m.info["connected_slaves"] != "":
		return deviates("by INFO, %s is off, so %s: set it to %d, and %s to %d", minReplicas, tooFewToWrite, right, maxLag, advisedLag/time.Second)
	}
	return comparison{}
}

// compareLag takes the failover's timeout, or 0 if that is unknown. One that is too short is left to compareTimeout.
func (m member) compareLag(timeout time.Duration) comparison {
	seconds, ok := m.settings[maxLag]
	needed := time.Duration(seconds)*time.Second + lagMargin
	var harm string
	switch {
	case !ok:
		return comparison{}
	case seconds == 0:
		harm = "which switches " + minReplicas + " off"
	case needed <= max(timeout, shortestTimeout):
		return passes(maxLag)
	case timeout == 0:
		harm = fmt.Sprintf("which is safe only if a failover begins after %v or more, and that was not checked", needed)
	default:
		harm = fmt.Sprintf("and a failover begins after %v, so %s", timeout, tooFewToWrite)
	}
	return deviates("%s is %d, %s: set it to %d", maxLag, seconds, harm, advisedLag/time.Second)
}

// compareTimeout takes the longest TTL, or 0 if that is unknown. The checklist's own timeout passes with any TTL, as it
// must not be lowered. Other TTLs may be shorter, so a pass says what they need.
func (m member) compareTimeout(maxTTL time.Duration) comparison {
	name, timeout := m.timeout()
	outage := timeout + time.Second // at best
	switch neededTTL := 2 * outage; {
	case name == "":
		return comparison{}
	case timeout < shortestTimeout:
		return deviates("%s is %d, so a master may be replaced while it still takes writes: set it to %d or more",
			name, timeout.Milliseconds(), shortestTimeout.Milliseconds())
	case timeout > shortestTimeout && maxTTL > 0 && maxTTL < neededTTL:
		return deviates("%s is %d, so locks with a TTL of %v can run out during a failover: set it to %d and %s to %d, or use TTLs of at least %v",
			name, timeout.Milliseconds(), maxTTL, shortestTimeout.Milliseconds(), maxLag, advisedLag/time.Second, neededTTL)
	default:
		return passes(fmt.Sprintf("%s (which needs TTLs of at least %v)", name, neededTTL))
	}
}

func (m member) compareSyncDelay() comparison {
	switch seconds, ok := m.settings[syncDelay]; {
	case !ok:
		return comparison{}
	case seconds != 0:
		return deviates("%s is %d, so as a new master it may refuse renewals for that many seconds more: set it to 0", syncDelay, seconds)
	}
	return passes(syncDelay)
}

// compareMigration is for masters too: a replica migrates by its own setting, and a failover makes a master a replica.
func (m member) compareMigration() comparison {
	switch allowed, ok := m.settings[migration]; {
	case !ok:
		return comparison{}
	case allowed != 0:
		return deviates("%s is yes, so as a replica it may move to a new master, which then grants locks beside an old one "+
			"that is cut off with a replica: set it to no", migration)
	}
	return passes(migration)
}

func (m member) compareEviction() comparison {
	switch policy := m.info["maxmemory_policy"]; {
	case m.info == nil:
		return comparison{}
	case policy == "":
		return deviates("not checked: INFO does not tell maxmemory-policy")
	case policy != "noeviction":
		return deviates("maxmemory-policy is %s, so as a master it may evict a lock that is held: set it to noeviction", policy)
	}
	return passes("maxmemory-policy")
}

func (m member) compareRights() comparison {
	switch {
	case m.lacks != nil:
		return deviates("the user lacks %s, which it needs once this replica is promoted", strings.Join(m.lacks, " "))
	case !m.tried:
		return comparison{}
	}
	return passes("the user's rights")
}

func (m member) compareChain() comparison {
	switch addrs, online := replicasInInfo(m.info); {
	case online < 0:
		return comparison{}
	case len(addrs) > 0:
		return deviates("it has replicas of its own (%s), so once promoted it may grant locks beside the old master: let them follow the master",
			strings.Join(addrs, ", "))
	}
	return passes("no replica of its own")
}

// compareTools looks for a tool that confirms writes. A backup with redis-cli --rdb confirms none: its offset stays 0.
func (m member) compareTools() comparison {
	if _, online := replicasInInfo(m.info); online < 0 {
		return comparison{}
	}
	for _, f := range followersInInfo(m.info) {
		if f.isTool() && f["state"] == "online" && f["offset"] != "0" {
			return deviates("a tool at %s follows it and counts as a replica, so %s: stop the tool when it is done", f["ip"], tooFewToWrite)
		}
	}
	return passes("no tool seen among its followers")
}

// The remaining rules are for sentinels.

func (m member) compareReach() comparison {
	const remedy = "check its network, and sentinel auth-user and auth-pass"
	switch v := m.view; {
	case v.master.down:
		return deviates("it takes the master for dead, so it may be unable to replace it: unless a failover is under way, %s", remedy)
	case v.master.addr == "": // it was not read
		return comparison{}
	case !v.master.answersInfo():
		return deviates("the master has not answered its INFO, so it may find no replica to promote: " +
			"unless it has just started or failed over, check sentinel auth-user and auth-pass, and give that user +info on every server")
	case len(addressesOf(v.replicas)) == 0 && v.unlisted > 0:
		return comparison{}
	case len(addressesOf(v.replicas)) == 0:
		return deviates("it knows no replica, so it can promote none: it learns of one within %v, from the master's INFO", infoPeriod)
	case !slices.ContainsFunc(v.replicas, func(i instance) bool { return i.addr != "" && !i.down }):
		return deviates("it takes every replica for dead, so it can promote none: if they are up, %s", remedy)
	}
	return m.compareCandidates()
}

// compareCandidates looks for a replica that the sentinel would promote. One that it does not list may be that replica.
func (m member) compareCandidates() comparison {
	_, timeout := m.timeout()
	var obstacles []string
	for _, replica := range m.view.replicas {
		if replica.addr == "" {
			continue
		}
		obstacle := replica.obstacle(timeout)
		if obstacle == "" {
			return passes("contact with the master and a replica")
		}
		obstacles = append(obstacles, replica.addr+" "+obstacle)
	}
	slices.Sort(obstacles)
	if m.view.unlisted > 0 {
		if !slices.ContainsFunc(m.view.replicas, func(i instance) bool { return i.addr != "" && !i.barred }) {
			return comparison{} // none of those that it lists is meant to be promoted
		}
		return deviates("it can promote no replica that it lists, and the others are not checked. %s", strings.Join(obstacles, ". "))
	}
	return deviates("it can promote no replica, which is normal only just after a start or a failover. %s", strings.Join(obstacles, ". "))
}

// The limits by which a sentinel chooses a replica: see sentinelSelectSlave in Redis's sentinel.c.
const (
	infoPeriod       = 10 * time.Second // how often it sends INFO
	infoValidity     = 3 * infoPeriod
	unlinkedTimeouts = 10 // for how many times down-after-milliseconds a replica may have been without its master
)

// obstacle returns why a sentinel with this timeout would not promote the replica, and the remedy, or else "".
func (i instance) obstacle(timeout time.Duration) string {
	switch {
	case i.down, i.disconnected:
		return "is out of its reach: check the network, and sentinel auth-user and auth-pass"
	case !i.answersInfo():
		return "does not answer its INFO: give the sentinels' user +info on every server"
	case i.barred:
		return "has replica-priority 0: set it to 100"
	case i.unlinked > unlinkedTimeouts*timeout:
		return fmt.Sprintf("has been without its master for %v: check its network, masteruser and masterauth", i.unlinked)
	}
	return ""
}

func (i instance) answersInfo() bool { return i.runID != "" && i.infoAge <= infoValidity }

// compareQuorum counts as SENTINEL CKQUORUM does, which a program's user may have no right to run.
func (m member) compareQuorum() comparison {
	known, alive := 1+len(m.view.peers), 1+countAlive(m.view.peers)
	switch needed := max(m.view.quorum, known/2+1); {
	case m.view.quorum == 0:
		return comparison{}
	case alive < needed:
		return deviates("it reaches %d of %d sentinels, itself included, and a failover needs %d for its quorum and a majority: "+
			"start more sentinels, or make it forget removed ones with SENTINEL RESET", alive, known, needed)
	}
	return passes("quorum")
}

// compareMaster takes two masters for different only if both address and run ID differ. A master may have several
// addresses, and a sentinel learns the new ID up to 10 s after a restart.
func (m member) compareMaster(sentinels []member) (c comparison) {
	for _, other := range sentinels {
		switch mine, theirs := m.view.master, other.view.master; {
		case other.addr == m.addr, mine.runID == "", theirs.runID == "":
		case mine.addr != theirs.addr && mine.runID != theirs.runID:
			return deviates("its master is %s, but that of %s is %s, so both may grant the same lock: "+
				"unless a failover is under way, name only the sentinels of one master", mine.addr, other.addr, theirs.addr)
		default:
			c = passes("agreement on the master")
		}
	}
	return c
}

func countAlive(instances []instance) (n int) {
	for _, i := range instances {
		if !i.down {
			n++
		}
	}
	return n
}
