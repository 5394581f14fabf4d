package integration

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"testing/synctest"

	"github.com/alicebob/miniredis/v2"
	"github.com/stretchr/testify/assert"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/inside"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/redistest"
)

// nodes are the servers of a quorum, and clients to look into them.
type nodes struct {
	t       *testing.T
	servers []*redistest.Server
	direct  []*redis.Client
	gone    map[int]bool // those that were killed for good
}

func startNodes(t *testing.T, n int, args ...string) *nodes {
	t.Helper()
	ns := &nodes{t: t, gone: make(map[int]bool)}
	for range n {
		s := redistest.Start(t, args...)
		ns.servers = append(ns.servers, s)
		ns.direct = append(ns.direct, s.Client(nil))
	}
	return ns
}

// clients returns one for each node. They wait for replies far longer than votes
// do, and dial once.
func (ns *nodes) clients(change ...func(node int, o *redis.Options)) []redis.UniversalClient {
	all := make([]redis.UniversalClient, len(ns.servers))
	for i, s := range ns.servers {
		all[i] = s.Client(func(o *redis.Options) {
			o.ReadTimeout, o.DialerRetries = 3*time.Second, 1
			for _, f := range change {
				f(i, o)
			}
		})
	}
	return all
}

// clientsPatience is a client's time-out that is longer than a busy machine takes: who
// waited for it has waited for far too long.
const clientsPatience = 25 * time.Second

func patientClient(_ int, o *redis.Options) { o.ReadTimeout = clientsPatience }

// manager returns one with clients of its own.
func (ns *nodes) manager(opts ...redislock.Option) *redislock.LockManager {
	ns.t.Helper()
	return newQuorum(ns.t, ns.clients(), opts...)
}

func newQuorum(t *testing.T, clients []redis.UniversalClient, opts ...redislock.Option) *redislock.LockManager {
	t.Helper()
	checkGoroutines(t)
	m, err := redislock.NewQuorumManager(clients, opts...)
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, m.Close())
		require.True(t, inside.Of(m).Idle(), "the closed manager remembers locks")
	})
	return m
}

// holders returns how many nodes have the value under the key.
func (ns *nodes) holders(key, value string) (n int) {
	for _, c := range ns.direct {
		if c.Get(ctx, key).Val() == value {
			n++
		}
	}
	return n
}

// set has some nodes hold another program's value.
func (ns *nodes) set(key, value string, ttl time.Duration, on ...int) {
	ns.t.Helper()
	for _, i := range on {
		require.NoError(ns.t, ns.direct[i].Set(ctx, key, value, ttl).Err())
	}
}

// kill ends a node for good.
func (ns *nodes) kill(i int) {
	ns.servers[i].Kill()
	ns.gone[i] = true
}

// requireClean checks that nothing is left but what goes by itself.
func (ns *nodes) requireClean(key string) {
	ns.t.Helper()
	for i, c := range ns.direct {
		if ns.gone[i] {
			continue
		}
		eventually(ns.t, fmt.Sprintf("node %d is clean", i+1), func() bool {
			n, err := c.Exists(ctx, key).Result()
			return err == nil && n == 0
		})
		keys, err := c.Keys(ctx, "*").Result()
		require.NoError(ns.t, err)
		for _, key := range keys {
			ttl, err := c.PTTL(ctx, key).Result() // -2: a vote that came late was there, and has been taken back
			require.NoError(ns.t, err)
			if ttl != -2 {
				require.Positive(ns.t, ttl, "%s would outlive its use", key)
			}
		}
	}
}

// bubbleNodes are the nodes of a quorum in fake time. A request takes 0.2 ms there and
// 0.2 ms back.
type bubbleNodes struct {
	t        *testing.T
	servers  [3]*miniredis.Miniredis
	clients  []*redis.Client
	managers []*redislock.LockManager
	delay    atomic.Int64 // of all answers, in ns
}

func startBubbleNodes(t *testing.T) *bubbleNodes {
	ns := &bubbleNodes{t: t}
	for i := range ns.servers {
		ns.servers[i] = miniredis.NewMiniRedis()
		ns.servers[i].ClockTTL(true)
	}
	return ns
}

// manager returns one with clients of its own. miniredis has no keyspace events: who
// releases a key has them sent.
func (ns *bubbleNodes) manager(opts ...redislock.Option) *redislock.LockManager {
	text := protocol.TextOf("retract.lua")
	sha := redis.NewScript(text).Hash()
	var all []redis.UniversalClient
	for i, server := range ns.servers {
		c := redis.NewClient((&bubble{server: server}).clientOptions(i))
		c.AddHook(pipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			time.Sleep(200 * time.Microsecond)
			err := next(ctx, cmds)
			for _, cmd := range cmds {
				args := cmd.Args()
				if script, ok := cmd.(interface{ Val() any }); ok && len(args) > 3 &&
					(args[1] == text || args[1] == sha) && script.Val() == int64(1) {
					server.Publish(fmt.Sprintf("__keyspace@0__:%v", args[3]), "del")
				}
			}
			time.Sleep(200*time.Microsecond + time.Duration(ns.delay.Load()))
			return err
		}))
		ns.clients = append(ns.clients, c)
		all = append(all, c)
	}
	m, err := redislock.NewQuorumManager(all, opts...)
	require.NoError(ns.t, err)
	ns.managers = append(ns.managers, m)
	return m
}

func (ns *bubbleNodes) close() {
	for _, m := range ns.managers {
		assert.NoError(ns.t, m.Close())
	}
	for _, c := range ns.clients {
		assert.NoError(ns.t, c.Close())
	}
	synctest.Wait() // a dial that is under way would race with miniredis's end
	for _, s := range ns.servers {
		s.Close()
	}
}
