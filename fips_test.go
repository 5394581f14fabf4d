package redislock_test

import (
	"context"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// The test runs itself in a process where SHA-1 panics. The server stays in the first process.
func TestWorksInStrictFIPSMode(t *testing.T) {
	addr := os.Getenv("REDISLOCK_TEST_FIPS")
	if addr == "" {
		child := exec.Command(os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "GODEBUG=fips140=only", "REDISLOCK_TEST_FIPS="+miniredis.RunT(t).Addr())
		out, err := child.CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.Contains(t, string(out), "--- PASS")
		return
	}
	client := redis.NewClient(&redis.Options{Addr: addr})
	defer client.Close()
	m, err := redislock.NewLockManager(client)
	require.NoError(t, err)
	defer m.Close()
	for range 2 { // the second time, Redis knows the scripts
		holder, err := m.Acquire(ctx, "key", time.Minute)
		require.NoError(t, err)
		next := m.Lock(ctx, "key", time.Minute)
		info, err := m.Inspect(ctx, "key")
		require.NoError(t, err)
		require.NoError(t, m.Break(ctx, "key", info.Holders[0].ID))
		<-holder.Done()
		require.NoError(t, next.Wait().Err)
		require.NoError(t, next.Unlock())
	}
	require.NoError(t, m.Lead(ctx, "key", time.Minute, func(ctx context.Context) error {
		for leader, err := range m.Leaders(ctx, "key") {
			if err != nil || leader.ID != "" {
				return err
			}
		}
		return ctx.Err()
	}))
}
