package servers

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// A prefixHook puts a prefix before the first key of some commands while it is on.
type prefixHook struct {
	commands          []string
	single, pipelines bool
	off               atomic.Bool
}

func (h *prefixHook) rewrite(cmds ...redis.Cmder) {
	for _, cmd := range cmds {
		at := 1
		if cmd.Name() == "eval" || cmd.Name() == "evalsha" {
			at = 3
		}
		if slices.Contains(h.commands, cmd.Name()) && !h.off.Load() {
			cmd.Args()[at] = fmt.Sprint("shop:", cmd.Args()[at])
		}
	}
}

func (*prefixHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h *prefixHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if h.single {
			h.rewrite(cmd)
		}
		return next(ctx, cmd)
	}
}

func (h *prefixHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if h.pipelines {
			h.rewrite(cmds...)
		}
		return next(ctx, cmds)
	}
}

func TestClientWhoseHookRewritesKeysIsRefused(t *testing.T) {
	for name, hook := range map[string]*prefixHook{
		"plain commands":  {commands: []string{"set"}, single: true, pipelines: true},
		"scripts":         {commands: []string{"eval", "evalsha"}, single: true, pipelines: true},
		"single commands": {commands: []string{"set", "eval", "evalsha"}, single: true},
	} {
		plain, cluster := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"}), redis.NewClusterClient(&redis.ClusterOptions{})
		defer plain.Close()
		defer cluster.Close()
		plain.AddHook(hook)
		cluster.AddHook(hook)
		for _, client := range []redis.UniversalClient{plain, cluster, harness.MeteredClient{UniversalClient: plain}} {
			_, err := redislock.NewLockManager(client)
			require.ErrorIs(t, err, redislock.ErrInvalidArgument, name)
			require.ErrorContains(t, err, "rewrites keys", name)
			require.ErrorContains(t, err, "WithPrefix", name)
		}
	}
}

// The constructor does not see this hook at work. A long ReadTimeout makes the manager use a copy of the client.
func TestHookThatBeginsToRewriteKeysMakesNoSecondHolder(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	for _, timeout := range []time.Duration{time.Second, time.Minute, -1} {
		hook := &prefixHook{commands: []string{"set"}, pipelines: true}
		hook.off.Store(true)
		client := server.Client(func(o *redis.Options) { o.ReadTimeout = timeout })
		client.AddHook(hook)
		m, key := harness.NewManager(t, client), fmt.Sprint(timeout)
		for range 3 { // from then on it claims by SET
			require.NoError(t, harness.Acquire(t, m, "warm", time.Minute).Unlock())
		}
		harness.Acquire(t, harness.NewManager(t, server.Client(nil)), key, time.Minute)
		hook.off.Store(false)
		_, err := m.TryLock(ctx, key, time.Minute)
		require.ErrorContains(t, err, "rewrites keys", timeout)
	}
}
