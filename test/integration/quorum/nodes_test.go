package quorum

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// longReadTimeout is far longer than any delay on a busy machine. A call that takes this long has waited for the
// client's timeout.
const longReadTimeout = 25 * time.Second

func withLongReadTimeout(_ int, o *redis.Options) { o.ReadTimeout = longReadTimeout }

// bubbleNodes are the nodes of a quorum in fake time. A request takes 0.2 ms there and
// 0.2 ms back.
type bubbleNodes struct {
	t        *testing.T
	servers  [3]*miniredis.Miniredis
	clients  []*redis.Client
	managers []*redislock.LockManager
	delay    atomic.Int64 // added to every reply, in ns
}

func startBubbleNodes(t *testing.T) *bubbleNodes {
	ns := &bubbleNodes{t: t}
	for i := range ns.servers {
		ns.servers[i] = miniredis.NewMiniRedis()
		ns.servers[i].ClockTTL(true)
	}
	return ns
}

// manager returns a new manager with its own clients. miniredis has no keyspace events, so a hook publishes one after
// each release.
func (ns *bubbleNodes) manager(opts ...redislock.Option) *redislock.LockManager {
	text := protocol.TextOf("retract.lua")
	sha := redis.NewScript(text).Hash()
	var all []redis.UniversalClient
	for i, server := range ns.servers {
		c := redis.NewClient((&harness.Bubble{Server: server}).ClientOptions(i))
		c.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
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
	synctest.Wait() // a dial in progress would race with closing miniredis
	for _, s := range ns.servers {
		s.Close()
	}
}
