package fence_test

import (
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/fence"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func TestEvalWritesUnlessTheTokenIsStale(t *testing.T) {
	server := miniredis.RunT(t)
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()
	set := func(token int64, value string) error {
		reply, err := fence.Eval(ctx, client, "a", token, `redis.call('SET', KEYS[1], ARGV[1])`, []string{"key"}, value)
		require.Nil(t, reply)
		return err
	}
	// Tokens are ordered as numbers, not as text, even where Lua's numbers are not exact.
	const high = 1<<53 + 1
	for _, token := range []int64{9, 10, high - 1, high} {
		require.NoError(t, set(token, "new"))
	}
	for _, token := range []int64{9, 10, high - 1} {
		err := set(token, "old")
		require.ErrorIs(t, err, fence.ErrStale)
		var stale *fence.StaleError
		require.ErrorAs(t, err, &stale)
		require.Equal(t, fence.StaleError{Resource: "a", Token: token, Highest: high}, *stale)
	}
	value, err := server.Get("key")
	require.NoError(t, err)
	require.Equal(t, "new", value)

	// Script, keys and arguments are the caller's own.
	reply, err := fence.Eval(ctx, client, "a", high, `return {#KEYS, #ARGV, ARGV[2]}`, []string{"x", "y"}, 1, "two")
	require.NoError(t, err)
	require.Equal(t, []any{int64(2), int64(2), "two"}, reply)
	_, err = fence.Eval(ctx, client, "a", high, `return redis.error_reply('STALE bread')`, nil)
	require.EqualError(t, err, "STALE bread")
}

func TestEvalFailsIfNoSentinelKnowsTheMaster(t *testing.T) {
	_, err := fence.Eval(ctx, redistest.UnknownMaster(t), "a", 1, `redis.call('SET', KEYS[1], 1)`, []string{"key"})
	require.ErrorContains(t, err, "sentinels", "nothing was written")
}

// In a cluster all keys of a script must be in one slot. The key of the highest token is in the slot of the resource
// name, even if the name has braces that form no hash tag.
func TestHighestTokenIsInTheSlotOfTheResource(t *testing.T) {
	for _, resource := range []string{"order:42", "{a}b", "a}b", "a{b", "{}a", "{}a}", "a{}{b}"} {
		t.Run(resource, func(t *testing.T) {
			server := miniredis.RunT(t)
			client := redis.NewClient(&redis.Options{Addr: server.Addr()})
			defer client.Close()
			_, err := fence.Eval(ctx, client, resource, 1, "", nil)
			require.NoError(t, err)
			require.Len(t, server.Keys(), 1)
			require.Equal(t, protocol.SlotOf(resource), protocol.SlotOf(server.Keys()[0]))
		})
	}
}

// Volatile eviction policies remove only keys that have a TTL. Release 8db097d stores the token with one.
func TestHighestTokenHasNoTTL(t *testing.T) {
	server := miniredis.RunT(t)
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()
	const key = "redislock:highest:{order:42}"
	require.NoError(t, client.Set(ctx, key, "34", 7*24*time.Hour).Err())

	_, err := fence.Eval(ctx, client, "order:42", 33, "", nil)
	require.ErrorIs(t, err, fence.ErrStale)
	_, err = fence.Eval(ctx, client, "order:42", 34, "", nil)
	require.NoError(t, err)
	require.Equal(t, []string{key}, server.Keys())
	require.Zero(t, server.TTL(key))
}

func TestScriptErrorIsNotReportedAsAStaleToken(t *testing.T) {
	client := redis.NewClient(&redis.Options{Addr: miniredis.RunT(t).Addr()})
	defer client.Close()
	_, err := fence.Eval(ctx, client, "a", 34, `return redis.error_reply('STALE 3')`, nil)
	require.EqualError(t, err, "STALE 3")
}
