package harness

import (
	"context"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func ManagersOf(t *testing.T, client redis.UniversalClient, n int, opts ...redislock.Option) (all []*redislock.LockManager) {
	for range n {
		all = append(all, NewManager(t, client, opts...))
	}
	return all
}

var ctx = context.Background()

// OnEach runs a test on a real redis-server and on miniredis.
func OnEach(t *testing.T, test func(t *testing.T, client *redis.Client)) {
	t.Run("redis", func(t *testing.T) {
		test(t, redistest.Start(t).Client(nil))
	})
	t.Run("miniredis", func(t *testing.T) {
		server := miniredis.RunT(t)
		server.ClockTTL(true)
		client := redis.NewClient(&redis.Options{Addr: server.Addr()})
		t.Cleanup(func() { client.Close() })
		test(t, client)
	})
}

// NewManager returns a manager that is closed at the end of the test, which
// fails if it leaves a goroutine or anything in memory.
func NewManager(t *testing.T, client redis.UniversalClient, opts ...redislock.Option) *redislock.LockManager {
	t.Helper()
	checkGoroutines(t)
	m, err := redislock.NewLockManager(client, opts...)
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, m.Close())
		require.True(t, inside.Of(m).Idle(), "the closed manager remembers locks")
	})
	return m
}
