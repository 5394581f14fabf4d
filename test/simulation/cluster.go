package simulation

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

type departure struct {
	slot int
	from *server
}

// A cluster imitates how Redis 7 spreads keys over masters. All nodes learn of a change at once.
type cluster struct {
	masters []*server
	moved   map[int]int // the slots that have left the range of their first master, and the index of the present one
	moving  map[int]int // the slots that migrate, and the index of the master that imports them

	departures map[departure]time.Duration // when a slot last left a server

	// A sweep of the guard takes seconds of real time. Without one, it seems that another manager has claimed it, and died.
	sweeps bool
}

const slotCount = 16384

func slotOf(key string) int { return int(protocol.SlotOf(key)) }

// indexOf returns the index of the master that has a slot.
func (c *cluster) indexOf(slot int) int {
	if index, ok := c.moved[slot]; ok {
		return index
	}
	return slot * len(c.masters) / slotCount
}

// slots answers CLUSTER SLOTS. It refuses CLUSTER SHARDS as Redis 6.2 does, and go-redis then asks for the slots.
func (c *cluster) slots(args []string) any {
	if strings.EqualFold(args[0], "SHARDS") {
		return failure("ERR Unknown subcommand or wrong number of arguments for 'shards'. Try CLUSTER HELP.")
	}
	if !strings.EqualFold(args[0], "SLOTS") {
		panic(errArguments)
	}
	bounds := []int{slotCount}
	for i := range c.masters {
		bounds = append(bounds, (i*slotCount+len(c.masters)-1)/len(c.masters))
	}
	for slot := range c.moved {
		bounds = append(bounds, slot, slot+1)
	}
	slices.Sort(bounds)
	bounds = slices.Compact(bounds)
	var ranges []any
	for i, first := range bounds[:len(bounds)-1] {
		master := c.masters[c.indexOf(first)]
		ranges = append(ranges, []any{int64(first), int64(bounds[i+1] - 1), master.asNode(), master.replica.asNode()})
	}
	return ranges
}

// asNode describes a server as CLUSTER SLOTS does.
func (s *server) asNode() []any {
	host, port, _ := strings.Cut(address(s.number), ":")
	return []any{host, integer(port), "node-" + port}
}

// keysOf returns the keys that a command names, or its sharded channels.
func keysOf(args []string) (keys []string, channels bool) {
	switch strings.ToUpper(args[0]) {
	case "EVAL", "EVALSHA":
		return args[3 : 3+integer(args[2])], false
	case "MGET", "DEL", "EXISTS":
		return args[1:], false
	case "SSUBSCRIBE", "SUNSUBSCRIBE":
		return args[1:], true
	case "SPUBLISH":
		return args[1:2], true
	case "SUBSCRIBE", "UNSUBSCRIBE", "PUBLISH", "PUBSUB", "TIME", "INFO", "WAIT", "SCAN":
		return nil, false
	}
	return args[1:2], false
}

// redirect returns the error with which a node refuses a command whose keys are elsewhere, or "".
func (s *server) redirect(args []string, asking bool) failure {
	if s.cluster == nil {
		return ""
	}
	keys, channels := keysOf(args)
	if len(keys) == 0 {
		return ""
	}
	slot, missing := slotOf(keys[0]), 0
	for _, key := range keys {
		if slotOf(key) != slot && channels { // as go-redis asks for after it has connected anew
			return "CROSSSLOT Keys in request don't hash to the same slot"
		} else if slotOf(key) != slot {
			panic("keys of several slots")
		}
		if !channels && s.follows == nil && s.store.get(key) == nil {
			missing++
		}
	}
	const split = failure("TRYAGAIN Multiple keys request during rehashing of slot")
	owner := s.cluster.masters[s.cluster.indexOf(slot)]
	index, moves := s.cluster.moving[slot]
	switch target := s.cluster.masters[index]; {
	case moves && s == owner && missing == len(keys):
		return failure(fmt.Sprintf("ASK %d %s", slot, address(target.number)))
	case moves && s == owner && missing > 0, moves && s == target && asking && len(keys) > 1 && missing > 0:
		return split
	case s == owner, moves && s == target && asking, channels && s.head() == owner:
		return ""
	}
	return failure(fmt.Sprintf("MOVED %d %s", slot, address(owner.number)))
}

// left returns the keys of a migrating slot that its old master still has.
func (c *cluster) left(slot int) []string {
	return slices.DeleteFunc(c.masters[c.indexOf(slot)].store.keys(), func(key string) bool { return slotOf(key) != slot })
}

// migrate moves one key of a migrating slot.
func (c *cluster) migrate(key string) {
	slot := slotOf(key)
	from, to := c.masters[c.indexOf(slot)], c.masters[c.moving[slot]]
	to.store.entries[key] = from.store.entries[key]
	delete(from.store.entries, key)
}

// finish gives a migrating slot to its new master. The old one and its replicas drop the slot's sharded channels.
func (c *cluster) finish(slot int) {
	from := c.masters[c.indexOf(slot)]
	c.moved[slot] = c.moving[slot]
	delete(c.moving, slot)
	for _, conn := range from.net.conns {
		for _, channel := range slices.Sorted(maps.Keys(conn.subs)) {
			if conn.server.head() == from && strings.HasPrefix(channel, grantChannel+"{") && slotOf(channel) == slot {
				delete(conn.subs, channel)
				conn.push(encode(nil, message{"sunsubscribe", channel, int64(len(conn.subs))}, conn.resp3))
			}
		}
	}
}
