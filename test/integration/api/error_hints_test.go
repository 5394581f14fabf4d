package api

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestErrorSaysThatAKeyHoldsOtherData(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		client, m := b.Client, b.Manager
		require.NoError(t, client.HSet(ctx, "hash", "name", "Ann").Err())
		require.NoError(t, client.Set(ctx, "string", "Ann", 0).Err())
		require.NoError(t, client.Set(ctx, "lock", "of another program", time.Hour).Err())
		for _, key := range []string{"hash", "string"} {
			_, err := m.Acquire(ctx, key, time.Minute, redislock.WithWaitTimeout(time.Second))
			require.ErrorContains(t, err, "the application's own data", key)
			require.ErrorContains(t, err, "WithPrefix", key)
		}
		_, err := m.TryLock(ctx, "lock", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NotContains(t, err.Error(), "own data")
	})
}

func TestErrorSaysThatAPasswordIsMissing(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	require.NoError(t, server.Client(nil).ConfigSet(ctx, "requirepass", "secret").Err())
	m, err := redislock.NewLockManager(server.Client(nil))
	require.NoError(t, err)
	defer m.Close()
	_, err = m.Inspect(ctx, "key")
	require.ErrorContains(t, err, "the server wants a password")
	_, err = m.Acquire(ctx, "key", time.Minute)
	require.ErrorContains(t, err, "the server wants a password")
}

// Redis answers the first long command of a client without a password, and closes the connection.
func TestMissingPasswordIsNoOutageForAnyCallOfABatch(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	require.NoError(t, server.Client(nil).ConfigSet(ctx, "requirepass", "secret").Err())
	m, err := redislock.NewLockManager(server.Client(nil))
	require.NoError(t, err)
	defer m.Close()
	var locks []*redislock.Lock
	for i := range 20 {
		locks = append(locks, m.Lock(ctx, strconv.Itoa(i), time.Minute))
	}
	for _, l := range locks {
		require.ErrorContains(t, l.Wait().Err, "the server wants a password")
		require.NotErrorIs(t, l.Wait().Err, redislock.ErrUnavailable)
	}
}
