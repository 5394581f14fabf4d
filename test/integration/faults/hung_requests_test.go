package faults

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// The time-outs of a wrapped client, or of a cluster's, cannot be cut short. If it has none, a call on a silent
// connection never returns. The manager leaves such a call behind, and goes on with its work.

// withEndlessClient runs a test in a bubble with such a client.
func withEndlessClient(t *testing.T, test func(t *testing.T, b *harness.Bubble)) {
	kind := harness.KindsOfClients()["wrapped, no time-outs"]
	endless := kind.Options
	kind.Options = func(o *redis.Options) {
		endless(o)
		o.PoolSize = 60 // the manager's budget does not depend on the machine, and no scout waits for the pool
	}
	harness.InBubbleOf(t, kind, func(t *testing.T, b *harness.Bubble) {
		defer b.Cut()
		test(t, b)
	})
}

func TestInspectRecoversAfterAHungRequest(t *testing.T) {
	withEndlessClient(t, func(t *testing.T, b *harness.Bubble) {
		_, err := b.Manager.Inspect(ctx, "key")
		require.NoError(t, err)
		b.Silence()
		_, err = b.Manager.Inspect(ctx, "key")
		require.NoError(t, err)
	})
}

// Each call that hangs occupies one of the application's connections, so scouts go in their place, and get rarer.
func TestInspectionsThatHangDoNotPileUp(t *testing.T) {
	withEndlessClient(t, func(t *testing.T, b *harness.Bubble) {
		var sent, scouts atomic.Int32
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if harness.AsksWho(cmds) {
				sent.Add(1)
			} else if harness.IsScript(cmds[0], "scout.lua") {
				scouts.Add(1)
			}
			return next(ctx, cmds)
		}))
		b.Frozen.Store(true)
		inspectInVain := func(times int) {
			for range times {
				_, err := b.Manager.Inspect(ctx, "key")
				require.ErrorContains(t, err, "no answer from Redis")
			}
		}
		inspectInVain(100)
		scouts.Store(0)
		inspectInVain(24) // two minutes
		require.LessOrEqual(t, sent.Load(), int32(4))
		require.Contains(t, []int32{1, 2}, scouts.Load(), "one scout in a little over a minute")
	})
}

func TestLeaderRecordIsRewrittenAfterAHungWrite(t *testing.T) {
	withEndlessClient(t, func(t *testing.T, b *harness.Bubble) {
		first := protocol.DigestOf("proclaim.lua")
		b.Swallows.Store(&first)
		terms, result := harness.Lead(ctx, b.Manager, 30*time.Second, redislock.WithProclaim("10.0.0.1:80"))
		term := <-terms
		defer func() { term.Result <- nil; <-result }()

		time.Sleep(time.Minute)
		require.Nil(t, b.Swallows.Load())
		leader, err := b.Manager.Leader(ctx, "key")
		require.NoError(t, err)
		require.Equal(t, "10.0.0.1:80", leader.Value)
	})
}

// The subscription asks for the database and the server's flags before it watches a key, and changes nothing meanwhile.
func TestSubscriptionContinuesAfterAHungQuery(t *testing.T) {
	for name, question := range map[string]string{"database": "client\r\n$4\r\ninfo\r\n", "flags": "notify-keyspace-events"} {
		t.Run(name, func(t *testing.T) {
			withEndlessClient(t, func(t *testing.T, b *harness.Bubble) {
				var log harness.LogBuffer
				m, err := redislock.NewLockManager(struct{ *redis.Client }{b.Client}, redislock.WithLogger(log.Logger()))
				require.NoError(t, err)
				defer m.Close()
				require.NoError(t, b.Server.Set("key", "foreign"))
				b.Swallows.Store(&question)
				m.Lock(ctx, "key", time.Minute)

				time.Sleep(15 * time.Second)
				require.Nil(t, b.Swallows.Load())
				require.Contains(t, log.String(), "keyspace events may be off", "miniredis has no CONFIG, and says so")
				require.NotContains(t, log.String(), "no answer from Redis")
			})
		})
	}
}
