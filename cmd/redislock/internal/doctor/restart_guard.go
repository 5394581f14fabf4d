//go:build unix

package doctor

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/redislock/redislock/cmd/redislock/internal/connect"
)

// This file has what doctor says of the restart guard. It only reads, so it starts no pause.

// readMarker returns INFO replication as a script sees it, the server's clock in ms, and the marker.
const readMarker = `
local time = redis.call('TIME')
return {redis.call('INFO', 'replication'), string.format('%.0f', time[1] * 1000 + time[2] / 1000), redis.call('GET', KEYS[1]) or ''}`

// restartGuard reports on WithRestartGuard outside a quorum, if it was asked for or has left a marker. info is the server's
// reply to INFO.
func (t trial) restartGuard(ctx context.Context, info map[string]string) {
	const check = "restart guard"
	keys, pause := []string{"redislock:history", "redislock:probe"}, "redislock:pause" // of two slots, as in the library
	if t.slots {
		tag := ":" + t.scratch[strings.Index(t.scratch, "{"):strings.Index(t.scratch, "}")+1]
		keys, pause = []string{keys[0] + tag}, pause+tag
	}
	if t.MaxTTL == 0 && t.client.Get(ctx, keys[0]).Val() == "" {
		return
	}
	unusable := bad
	if t.MaxTTL == 0 {
		unusable = warning // it may be another user's
	}
	reply, err := t.client.Eval(ctx, readMarker, keys).StringSlice()
	if err != nil || len(reply) != 3 {
		t.add(t.name, check, unusable, "it cannot work (%v): it needs one server that lets scripts call INFO and TIME. "+
			"Give the user +info, connect without a sharded endpoint, or do without it", err)
		return
	}
	id := fields(reply[0])["master_replid"]
	if id == "" || info["redis_version"] == "" || info["dragonfly_version"] != "" {
		t.add(t.name, check, unusable, "it cannot work: it needs a direct connection to Redis or Valkey, and this is a proxy or another server")
		return
	}
	now, _ := strconv.ParseInt(reply[1], 10, 64)
	since, err := strconv.ParseInt(strings.TrimPrefix(reply[2], id+" "), 10, 64)
	age := time.Duration(now-since) * time.Millisecond
	switch left := max(t.MaxTTL-age, t.client.PTTL(ctx, pause).Val()); {
	case err != nil || age < 0:
		l := warning
		if reply[2] == "" { // a new setup, or a cluster that locks no key in this slot
			l = good
		}
		t.add(t.name, check, l, "no manager has checked since the last restart, flush or failover: the next one begins the wait")
	case left > 0:
		t.add(t.name, check, warning, "new locks are held back for another %v: Redis may have forgotten locks %v ago", left, age)
	default:
		t.add(t.name, check, good, "no restart, flush or failover for %v", age.Round(time.Second))
	}

	if !t.followsChecklist() { // which covers this, on every server
		t.hintAtReplicas(ctx, info)
	}
}

// hintAtReplicas tells a user of the guard who has not asked for the checklist of its most important setting.
func (t trial) hintAtReplicas(ctx context.Context, info map[string]string) {
	const check = "restart guard"
	replicas, _ := strconv.Atoi(info["connected_slaves"])
	needed, err := strconv.Atoi(t.node.ConfigGet(ctx, minReplicas).Val()[minReplicas])
	switch right := (shard{online: replicas}).toRequire(needed); {
	case err != nil || replicas == 0 || t.slots:
	case needed < right:
		t.add(t.name, check, warning, "after a partition this master may take writes beside its successor, which the guard does not cover: "+
			"with two replicas or more, set min-replicas-to-write to one less than the number of replicas, "+
			"and min-replicas-max-lag well below down-after-milliseconds")
	case needed > right || replicas < fewestReplicas:
		t.add(t.name, check, warning, "min-replicas-to-write is %d, and no replica is to spare: once this master or a replica fails, "+
			"no lock can be acquired or renewed until it is back. Add a replica, or lower the setting", needed)
	}
}

// readUptime tries what the guard does on a quorum's node.
func (t trial) readUptime(ctx context.Context) {
	const check = "restart guard"
	text, err := t.eval(ctx, "return redis.call('INFO', 'server')").Text()
	switch uptime := fields(text)["uptime_in_seconds"]; {
	case uptime != "":
		t.add(t.name, check, good, "up for %s s; it votes once it has been up for %v", uptime, t.MaxTTL)
		return
	case err == nil:
		err = errors.New("INFO does not tell the uptime")
	case !connect.IsAnswer(err):
		t.add(t.name, check, warning, "not checked: %v", err)
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.guardless = append(t.guardless, member{addr: t.name, err: err})
}

// quorumGuard reports the nodes on which readUptime has failed. reached is the number of nodes that answer.
func (x *Examination) quorumGuard(reached int) {
	l, effect := warning, "the quorum survives one failure less"
	if reached-len(x.guardless) <= len(x.server.Nodes)/2 {
		l, effect = bad, "every acquisition fails"
	}
	for _, m := range x.guardless {
		x.add(m.addr, "restart guard", l, "it cannot work (%v), so this node never votes, and %s: scripts must be able to call INFO. Give the user +info", m.err, effect)
	}
}
