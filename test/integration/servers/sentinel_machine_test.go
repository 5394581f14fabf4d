package servers

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

const slowClientWarning = "this Sentinel client may miss a failover"

func TestSentinelClientWithLongTimeoutsLogsAWarning(t *testing.T) {
	for name, connect := range map[string]func(*redis.FailoverOptions) redis.UniversalClient{
		"plain":   func(o *redis.FailoverOptions) redis.UniversalClient { return redis.NewFailoverClient(o) },
		"cluster": func(o *redis.FailoverOptions) redis.UniversalClient { return redis.NewFailoverClusterClient(o) },
	} {
		logOf := func(o redis.FailoverOptions) string {
			log, client := new(harness.LogBuffer), connect(&o) // it knows no Sentinel, so it dials nothing
			defer client.Close()
			m, err := redislock.NewLockManager(client, redislock.WithLogger(log.Logger()))
			require.NoError(t, err)
			require.NoError(t, m.Close())
			return log.String()
		}
		require.Contains(t, logOf(redis.FailoverOptions{}), slowClientWarning, name)
		require.NotContains(t, logOf(redis.FailoverOptions{ReadTimeout: time.Second, MaxRetries: -1}), slowClientWarning, name)
	}
}

// The master's machine vanishes with the Sentinel that the client uses. Dropped packets are imitated: both processes are
// frozen, and a dial of either waits for its context.
func TestSentinelAndMasterFailTogether(t *testing.T) {
	harness.Parallel(t)
	s := redistest.StartSentinels(t, 1, 3)
	used := s.Sentinels.Sentinels[0]
	var gone atomic.Bool
	client := s.Client(func(o *redis.FailoverOptions) {
		o.SentinelAddrs = []string{used.Addr}
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if gone.Load() && (addr == used.Addr || addr == s.Master.Addr) {
				<-ctx.Done()
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
	})
	m := harness.NewManager(t, client, redislock.WithLogger(new(harness.LogBuffer).Logger()))
	held := harness.Acquire(t, m, "key", time.Hour)
	require.NoError(t, harness.WaitForReplicas(client, 1))
	gone.Store(true)
	require.NoError(t, s.Master.Freeze())
	require.NoError(t, used.Freeze())
	harness.Eventually(t, "the manager reaches the new master", func() bool { return held.Extend(ctx, time.Hour) == nil })
	require.NoError(t, held.Unlock())
}
