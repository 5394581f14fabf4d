package fence_test

import (
	"crypto/fips140"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func TestHighestTokenSurvivesVolatileEviction(t *testing.T) {
	t.Parallel()
	client := redistest.Start(t).Client(nil)
	_, err := fence.Eval(ctx, client, "order:42", 34, "", nil)
	require.NoError(t, err)
	require.NoError(t, client.Set(ctx, "cached", "page", time.Hour).Err())

	require.NoError(t, client.ConfigSet(ctx, "maxmemory-policy", "volatile-lru").Err())
	require.NoError(t, client.ConfigSet(ctx, "maxmemory", "1").Err())
	require.Eventually(t, func() bool { // a write is refused once there is nothing left to evict
		err := client.Set(ctx, "more", "page", time.Hour).Err()
		return err != nil && strings.Contains(err.Error(), "OOM")
	}, patience, time.Millisecond)
	require.NoError(t, client.ConfigSet(ctx, "maxmemory", "0").Err())
	require.Zero(t, client.Exists(ctx, "cached").Val())

	_, err = fence.Eval(ctx, client, "order:42", 33, "", nil)
	require.ErrorIs(t, err, fence.ErrStale)
}

// A script means the same to Eval as to the client, whether or not the server knows shebangs.
func TestFencingCheckDoesNotChangeScriptBehavior(t *testing.T) {
	t.Parallel()
	client := redistest.Start(t).Client(nil)
	line := regexp.MustCompile(`user_script:\d+`)
	for _, script := range []string{
		"return {#KEYS, #ARGV}",
		"-- a comment\nreturn ARGV[1]",
		"#!lua\nreturn {KEYS[1], #ARGV}",
		"#!lua flags=allow-oom\nreturn redis.call('SET', KEYS[1], ARGV[1])",
		"local a = 1\nreturn a .. {}",
		"#!lua\nlocal a = 1\nreturn a .. {}",
	} {
		want, wantErr := client.Eval(ctx, script, []string{"key"}, "value").Result()
		got, err := fence.Eval(ctx, client, "key", 34, script, []string{"key"}, "value")
		require.Equal(t, want, got, script)
		if wantErr != nil {
			require.ErrorContains(t, err, line.FindString(wantErr.Error()), script)
			continue
		}
		require.NoError(t, err, script)
		_, err = fence.Eval(ctx, client, "key", 33, script, []string{"key"}, "value")
		require.ErrorIs(t, err, fence.ErrStale, script)
	}
	_, err := fence.Eval(ctx, client, "key", 34, "#!lua flags=no-writes\nreturn 1", nil)
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	require.ErrorContains(t, err, "no-writes")
}

// The loop in docs/fencing.md deletes old tokens, and nothing else.
func TestOldTokensArePrunedInRedis(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/fencing.md")
	require.NoError(t, err)
	loop := regexp.MustCompile("(?s)```sh\n(cursor=0.*?)```").FindSubmatch(page)
	require.NotNil(t, loop)

	client := redistest.Start(t).Client(nil)
	const day, each = 24 * time.Hour, 700 // more than one step of the scan
	for i := range each {
		for name, age := range map[string]time.Duration{"old": 31 * day, "recent": 29 * day} {
			_, err := fence.Eval(ctx, client, fmt.Sprint(name, "\n\xff", i), time.Now().Add(-age).UnixMicro(), "", nil)
			require.NoError(t, err)
		}
	}
	require.NoError(t, client.Set(ctx, "data", 1, 0).Err())

	host, port, err := net.SplitHostPort(client.Options().Addr)
	require.NoError(t, err)
	script := strings.ReplaceAll(string(loop[1]), "redis-cli", "redis-cli -h "+host+" -p "+port)
	output, err := exec.CommandContext(t.Context(), "sh", "-c", script).CombinedOutput()
	require.NoError(t, err)
	require.Empty(t, string(output))
	require.Len(t, client.Keys(ctx, "*recent*").Val(), each)
	require.EqualValues(t, each+1, client.DBSize(ctx).Val())
}

// SHA-1 panics in strict FIPS 140 mode, so the test runs itself in a process with that setting.
func TestEvalInStrictFIPSMode(t *testing.T) {
	if !fips140.Enabled() {
		cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), "GODEBUG=fips140=only")
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return
	}
	log := redisLog{redistest.Start(t).Client(nil), "log"}
	require.NoError(t, log.write(34))
	require.ErrorIs(t, log.write(33), fence.ErrStale)
}
