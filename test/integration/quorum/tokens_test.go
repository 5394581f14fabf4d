package quorum

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// Tokens keep rising when each node in turn restarts empty, and when all nodes lose their keys.
func TestQuorumTokensRiseOverRestarts(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	var last int64
	rises := func() {
		t.Helper()
		for range 3 { // a manager that knows nothing of the others
			l := harness.Acquire(t, ns.Manager(), "key", time.Minute)
			require.Greater(t, l.Token(), last)
			last = l.Token()
			require.NoError(t, l.Unlock())
		}
	}
	rises()
	for _, s := range ns.Servers {
		s.Kill()
		rises()
		s.Run()
		rises()
	}
	for _, c := range ns.Direct {
		require.NoError(t, c.FlushAll(ctx).Err())
	}
	rises()
}

// If the nodes answer with different tokens, a majority confirms the highest, so the next holder gets a higher token
// from any majority.
func TestQuorumTokenIsConfirmed(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 5)
	far := time.Now().Add(time.Hour).UnixMicro()
	for i, ahead := range []int64{0, 1, 2, 3, 4} {
		require.NoError(t, ns.Direct[i].Set(ctx, protocol.FenceKey, far+ahead, 0).Err())
	}
	var last int64
	for i := range 10 {
		m := ns.Manager()
		// Each round excludes two other nodes, so that the majority changes.
		for _, node := range []int{i % 5, (i + 1) % 5} {
			ns.Set("key", "foreign", time.Minute, node)
		}
		l := harness.Acquire(t, m, "key", time.Minute)
		require.Greater(t, l.Token(), last)
		require.Greater(t, l.Token(), far)
		last = l.Token()
		atLeast := 0
		for _, c := range ns.Direct {
			if n, err := c.Get(ctx, protocol.FenceKey).Int64(); err == nil && n >= last {
				atLeast++
			}
		}
		require.GreaterOrEqual(t, atLeast, 3, "nodes that have the token")
		require.NoError(t, l.Unlock())
		for _, c := range ns.Direct {
			require.NoError(t, c.Del(ctx, "key").Err())
		}
	}
}

// A node that has lost its fence issues no token below its clock, whatever token is proposed.
func TestQuorumLostFenceRestartsFromTheClock(t *testing.T) {
	harness.Parallel(t)
	client := harness.StartNodes(t, 1).Direct[0]
	vote := redis.NewScript(protocol.TextOf("vote.lua"))
	for _, c := range []struct {
		fence, proposed, least time.Duration // relative to the server's clock
	}{
		{0, -5 * time.Second, 0},
		{-6 * time.Second, -5 * time.Second, -5 * time.Second},
		{-30 * time.Second, -20 * time.Second, 0},
		{time.Hour, 0, time.Hour},
	} {
		require.NoError(t, client.FlushAll(ctx).Err())
		now, err := client.Time(ctx).Result()
		require.NoError(t, err)
		at := func(d time.Duration) int64 { return now.Add(d).UnixMicro() }
		if c.fence != 0 {
			require.NoError(t, client.Set(ctx, protocol.FenceKey, at(c.fence), 0).Err())
		}
		reply, err := vote.Run(ctx, client, []string{"key", protocol.FenceKey, "rival", "poll"}, "value", 1000, at(c.proposed), 0, "", "").Slice()
		require.NoError(t, err)
		require.GreaterOrEqual(t, reply[3], at(c.least), c)
		if c.least < 0 {
			require.Equal(t, at(c.proposed), reply[3], "a proposal close to the clock is accepted")
		}
	}
}

// If confirmations fail, the lock is granted only once a later vote has stored its token on a majority.
func TestQuorumTokenReachesAMajorityDespiteFailedConfirmations(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	far := time.Now().Add(time.Hour).UnixMicro()
	for i, c := range ns.Direct {
		require.NoError(t, c.Set(ctx, protocol.FenceKey, far+int64(i), 0).Err())
	}
	text := protocol.TextOf("confirm.lua")
	var confirms atomic.Int32
	clients := ns.Clients()
	for _, c := range clients {
		c.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			for _, cmd := range cmds {
				if cmd.Args()[1] == text {
					confirms.Add(1)
					harness.AsIfWritten(cmds)
					cmd.SetErr(io.EOF)
					return io.EOF
				}
			}
			return next(ctx, cmds)
		}))
	}
	l := harness.Acquire(t, harness.NewQuorum(t, clients), "key", time.Minute)
	require.Positive(t, confirms.Load())
	agreed := 0
	for _, c := range ns.Direct {
		if n, err := c.Get(ctx, protocol.FenceKey).Int64(); err == nil && n >= l.Token() {
			agreed++
		}
	}
	require.GreaterOrEqual(t, agreed, 2, "nodes that have the token %d", l.Token())
	require.NoError(t, l.Unlock())
}

// A node deletes a key only if it has the owner value, and only if that value cannot be another holder's.
func TestNodeReleasesOnlyTheOwnersValue(t *testing.T) {
	harness.Parallel(t)
	client := redistest.Start(t).Client(nil)
	released := func(key, value string, foreign bool) bool {
		call := protocol.Retract{Key: key, Value: value, Foreign: foreign}.Append(nil, new(protocol.Loaded))
		reply, err := client.Do(ctx, call...).Result()
		require.NoError(t, err)
		r, err := protocol.DecodeRelease(reply)
		require.NoError(t, err)
		return r.Released
	}
	require.NoError(t, client.Set(ctx, "key", "mine", time.Minute).Err())
	require.NoError(t, client.LPush(ctx, "list", "mine").Err())
	require.False(t, released("key", "another", false))
	require.False(t, released("key", "mine", true))
	require.False(t, released("list", "mine", false))
	require.True(t, released("key", "mine", false))
	require.False(t, released("key", "mine", false))
	require.Equal(t, []string{"list"}, client.Keys(ctx, "*").Val())
}
