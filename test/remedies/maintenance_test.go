package remedies

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// outage is how long a client has no master in failoverBeforeARenewal.
const outage = 8 * time.Second

// failoverBeforeARenewal kills the master at the worst moment, and reports whether a renewed lock is lost. The test
// promotes the replica, so that it knows the outage.
func failoverBeforeARenewal(ttl time.Duration) stage {
	return func(t *testing.T) bool {
		master := redistest.Start(t, "--repl-diskless-sync-delay", "0")
		replica := harness.StartReplica(t, master)
		address := harness.NewAddress(master.Addr)
		l := take(t, newManager(t, address.Client(t)), key, ttl, renewed)
		end := l.ValidUntil()
		time.Sleep(time.Until(end) - ttl*7/10) // a renewal is due when two thirds are left
		master.Kill()
		time.Sleep(outage)
		require.NoError(t, replica.Client(nil).Do(ctx, "replicaof", "no", "one").Err())
		address.LeadsTo.Store(&replica.Addr)
		time.Sleep(time.Until(end))
		return !held(l)
	}
}

var slot = int(protocol.SlotOf(key))

// slotMovesBack has a slot's new master grant a lock, and restart from an older snapshot. After a wait, the slot returns
// with the marker that the restart guard had written on the first master.
func slotMovesBack(wait time.Duration) stage {
	return func(t *testing.T) bool {
		c := startCluster(t, 2, 0, nil)
		source, target := harness.SlotOwner(t, c, slot), harness.OtherMaster(t, c, slot)
		earlier := newManager(t, c.Client(nil), guard)
		require.NoError(t, take(t, earlier, key, ttl).Unlock())
		require.NoError(t, earlier.Close())
		require.NoError(t, c.Move(slot, target))
		do(t, target, "save")

		way := redistest.StartProxy(t, target.Addr)
		first := take(t, newManager(t, staleCluster(t, c, target, way), guard), key, ttl)
		way.Silent.Store(true)
		target.Kill()
		require.NoError(t, target.Run())
		for _, node := range c.Servers {
			client := c.Node(node)
			await(t, "the cluster is well", func() bool {
				return strings.Contains(client.ClusterInfo(ctx).Val(), "cluster_state:ok") && !strings.Contains(client.ClusterNodes(ctx).Val(), "fail")
			})
		}
		time.Sleep(wait)
		require.NoError(t, c.Move(slot, source))
		return bothHeld(first, take(t, newManager(t, c.Client(nil), guard), key, ttl))
	}
}

// slotMovesTwice sends another program an ASK during a slot's first move. That program is slow to follow it: it does so
// in the pause before the second move, if there is one, and otherwise during that move.
func slotMovesTwice(pause bool) stage {
	return func(t *testing.T) bool {
		c := startCluster(t, 2, 0, nil)
		source, target := harness.SlotOwner(t, c, slot), harness.OtherMaster(t, c, slot)
		require.NoError(t, c.BeginMove(slot, target))
		require.ErrorContains(t, c.Node(source).SetNX(ctx, key, "another program", time.Minute).Err(), "ASK")
		follow := func() bool {
			pipe := c.Node(target).Pipeline()
			pipe.Do(ctx, "asking")
			set := pipe.SetNX(ctx, key, "another program", time.Minute)
			if _, err := pipe.Exec(ctx); err != nil {
				require.ErrorContains(t, err, "MOVED")
				return c.Node(source).SetNX(ctx, key, "another program", time.Minute).Val()
			}
			return set.Val()
		}
		require.NoError(t, c.EndMove(slot, target))
		require.NoError(t, c.Move(slot, source))
		l := take(t, newManager(t, c.Client(nil)), key, time.Minute)
		taken := pause && follow()
		require.NoError(t, c.BeginMove(slot, target))
		if !pause {
			taken = follow()
		}
		return taken && held(l)
	}
}

// failoversToOneNode fails over to a replica, back, and to that replica again. It reports whether the replica became
// master without an election. That lasts only milliseconds, so the evidence is the server's log.
func failoversToOneNode(apart time.Duration) stage {
	return func(t *testing.T) bool {
		c := startCluster(t, 3, 1, nil)
		master, replica := c.Servers[0], c.Servers[3]
		logged := func(text string) int {
			log, err := os.ReadFile(filepath.Join(replica.Dir, "redis.log"))
			require.NoError(t, err)
			return strings.Count(string(log), text)
		}
		promote := func(heir, old *redisserver.Server) {
			do(t, heir, "cluster", "failover")
			awaitFollower(t, old)
			id := do(t, heir, "cluster", "myid").(string)
			for _, node := range c.Servers { // which vote only for a replica that they know as such
				client := c.Node(node)
				await(t, "the node knows the new roles", func() bool {
					followers, _ := client.Do(ctx, "cluster", "replicas", id).Slice()
					return len(followers) == 1
				})
			}
		}
		promote(replica, master)
		again := time.Now().Add(apart)
		promote(master, replica)
		time.Sleep(time.Until(again))
		do(t, replica, "cluster", "failover")
		await(t, "the replica is promoted again", func() bool { return logged("Failover election won") == 2 })
		return logged("Starting a failover election") < 2
	}
}

// A rollingRestart restarts each node of a quorum without its keys.
type rollingRestart struct {
	options []redislock.Option
	ttl     time.Duration
	lock    []redislock.LockOption
	vanish  bool // a node does not close its connections
}

// waiting returns the stage with that wait between two nodes. It reports whether a lock is lost.
func (r rollingRestart) waiting(wait time.Duration) stage {
	return func(t *testing.T) bool {
		var s site
		var nodes []*redisserver.Server
		var clients []redis.UniversalClient
		for i := range 3 {
			nodes = append(nodes, startInstalled(t, nil))
			clients = append(clients, clientOf(t, s.addWay(t, nodes[i]).Addr))
		}
		l := take(t, newQuorum(t, clients, r.options...), key, r.ttl, r.lock...)
		for _, node := range nodes {
			client := clientOf(t, node.Addr)
			await(t, "the node has the lock", func() bool { return client.Get(ctx, key).Val() == l.Value() })
		}
		time.Sleep(2 * time.Second) // the manager subscribes for a lock that it holds for a while
		for i, node := range nodes {
			if i > 0 {
				time.Sleep(wait)
			}
			if r.vanish {
				s.ways[i].Abandon()
			}
			node.Kill()
			time.Sleep(time.Second)
			require.NoError(t, node.Run())
		}
		return l.Extend(ctx, r.ttl) != nil
	}
}
