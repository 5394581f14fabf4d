package clients

import (
	"crypto/tls"
	"log/slog"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// The hook ends a TLS handshake with a hanging master. make between runs this test with a go-redis that needs it.
func TestSentinelClientWithTLSGetsAHookOnlyWhereNeeded(t *testing.T) {
	client := redis.NewFailoverClient(&redis.FailoverOptions{TLSConfig: new(tls.Config)}) // it knows no Sentinel, so it dials nothing
	defer client.Close()
	before := len(goredis.HooksOf(client))
	m, err := redislock.NewLockManager(client, redislock.WithLogger(slog.New(slog.DiscardHandler)))
	require.NoError(t, err)
	require.NoError(t, m.Close())
	needed := redistest.GoRedisAtLeast(22) && !redistest.GoRedisAtLeast(24)
	require.Equal(t, needed, len(goredis.HooksOf(client)) > before)
}
