package troubles

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
)

type topology string

const (
	single  topology = "single"
	cluster topology = "cluster"
	quorum  topology = "quorum"
)

var topologies = []topology{single, cluster, quorum}

// In the cluster, the first master has only the slot of the tag {a} and the second only that of {b}. The third has none
// of the tests' keys, but all other slots, and so whatever the library places by a random name.
const slotOfA, slotOfB = 15495, 3300

var slotRanges = []struct{ first, last, master int }{
	{0, slotOfB - 1, 2}, {slotOfB, slotOfB, 1}, {slotOfB + 1, slotOfA - 1, 2}, {slotOfA, slotOfA, 0}, {slotOfA + 1, 16383, 2},
}

const firstPort = 7000

// servers imitates the Redis side of a topology. The masters of the cluster share one store, so it never answers MOVED.
type servers struct {
	nodes     []*node
	stores    []*miniredis.Miniredis
	refusal   atomic.Pointer[string] // the answer to all writes, also in scripts
	outage    atomic.Pointer[string] // the answer to all writes and to whole scripts
	hasEvents atomic.Bool            // CONFIG GET says that keyspace events are on; otherwise there is no CONFIG
	replaced  atomic.Pointer[node]   // a master whose slot the last one has taken over
}

// A node is what a client connects to.
type node struct {
	addr  string
	store *miniredis.Miniredis

	gone                      atomic.Bool // no dial is answered
	hung                      atomic.Bool
	stoppedUntil, pausedUntil atomic.Int64 // in Unix ns
}

func startServers(kind topology) (*servers, error) {
	s := new(servers)
	count := 3
	if kind == single {
		count = 1
	}
	for i := range count {
		if i == 0 || kind == quorum {
			store := miniredis.NewMiniRedis()
			store.ClockTTL(true)
			first, err := store.Dial() // with which the server begins
			if err != nil {
				return nil, err
			}
			_ = first.Close()
			store.Server().SetPreHook(s.commandsOf(store.Server()))
			s.stores = append(s.stores, store)
		}
		s.nodes = append(s.nodes, &node{addr: fmt.Sprint("127.0.0.1:", firstPort+i), store: s.stores[len(s.stores)-1]})
	}
	return s, nil
}

func writes(command string) bool {
	return slices.Contains([]string{
		"set", "del", "unlink", "incr", "incrby", "pexpire", "pexpireat", "expire", "persist", "hset", "hdel",
		"zadd", "zrem", "zpopmin", "zremrangebyrank", "zremrangebyscore",
	}, command)
}

// commandsOf adds to miniredis the refusals, and the commands that it lacks. It also gets the commands of scripts.
func (s *servers) commandsOf(redis *server.Server) server.Hook {
	return func(c *server.Peer, command string, args ...string) bool {
		command = strings.ToLower(command)
		refusal, outage := s.refusal.Load(), s.outage.Load()
		switch {
		case outage != nil && (writes(command) || strings.HasPrefix(command, "eval")):
			c.WriteError(*outage)
		case refusal != nil && writes(command):
			c.WriteError(*refusal)
		case command == "spublish", command == "ssubscribe", command == "sunsubscribe":
			redis.Dispatch(c, append([]string{command[1:]}, args...))
		case command == "pubsub" && strings.EqualFold(args[0], "shardnumsub"):
			redis.Dispatch(c, append([]string{"pubsub", "numsub"}, args[1:]...))
		case command == "command":
			c.WriteLen(0)
		case command == "cluster" && strings.EqualFold(args[0], "slots"):
			s.writeSlots(c)
		case command == "cluster" && strings.EqualFold(args[0], "shards"):
			s.writeShards(c)
		case command == "config" && s.hasEvents.Load():
			c.WriteMapLen(1)
			c.WriteBulk("notify-keyspace-events")
			c.WriteBulk("Kgxe")
		default:
			return false
		}
		return true
	}
}

// successorOf returns the master that has the slots with which the given one began.
func (s *servers) successorOf(master int) int {
	if s.replaced.Load() == s.nodes[master] {
		return len(s.nodes) - 1
	}
	return master
}

func (s *servers) writeSlots(c *server.Peer) {
	c.WriteLen(len(slotRanges))
	for _, slots := range slotRanges {
		c.WriteLen(3)
		c.WriteInt(slots.first)
		c.WriteInt(slots.last)
		c.WriteLen(3)
		c.WriteBulk("127.0.0.1")
		c.WriteInt(firstPort + s.successorOf(slots.master))
		c.WriteBulk(fmt.Sprint("master-", s.successorOf(slots.master)))
	}
}

func (s *servers) writeShards(c *server.Peer) {
	c.WriteLen(3)
	for master := range 3 {
		var bounds []int
		for _, slots := range slotRanges {
			if s.successorOf(slots.master) == master {
				bounds = append(bounds, slots.first, slots.last)
			}
		}
		c.WriteMapLen(2)
		c.WriteBulk("slots")
		c.WriteLen(len(bounds))
		for _, bound := range bounds {
			c.WriteInt(bound)
		}
		c.WriteBulk("nodes")
		c.WriteLen(1)
		c.WriteMapLen(6)
		for _, word := range []string{
			"id", fmt.Sprint("master-", master), "ip", "127.0.0.1", "endpoint", "127.0.0.1", "role", "master", "health", "online", "port",
		} {
			c.WriteBulk(word)
		}
		c.WriteInt(firstPort + master)
	}
}

// having returns how many stores have the key. One that hangs does not count.
func (s *servers) having(key string) (n int) {
	for i, store := range s.stores {
		if !s.nodes[i].hung.Load() && store.Exists(key) {
			n++
		}
	}
	return n
}

func (s *servers) oneHangs() bool { return s.nodes[len(s.nodes)-1].hung.Load() }

func (n *node) awaitRunning() {
	for n.hung.Load() {
		time.Sleep(time.Minute)
	}
	time.Sleep(time.Until(time.Unix(0, n.stoppedUntil.Load())))
}

// awaitUnpaused postpones what CLIENT PAUSE WRITE postpones, and reports whether it did.
func (n *node) awaitUnpaused(command string) bool {
	left := time.Until(time.Unix(0, n.pausedUntil.Load()))
	mayWrite := writes(command) || slices.Contains([]string{"eval", "evalsha", "publish", "spublish"}, command)
	if left <= 0 || !mayWrite {
		return false
	}
	time.Sleep(left)
	return true
}
