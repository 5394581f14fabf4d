//go:build unix

package connect

import (
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

func TestNoClientAsksForMaintenanceNotifications(t *testing.T) {
	single, err := resolved(t, nil, "-u", "db:7001")
	require.NoError(t, err)
	cluster, err := resolved(t, nil, "--cluster", "-u", "db:7001")
	require.NoError(t, err)
	for name, config := range map[string]*maintnotifications.Config{
		"one server": single.Nodes[0].MaintNotificationsConfig,
		"cluster":    cluster.seeds.MaintNotificationsConfig,
		"probe":      forOneRequest(cluster.Nodes[0]).MaintNotificationsConfig,
	} {
		require.NotNil(t, config, name)
		require.Equal(t, maintnotifications.ModeDisabled, config.Mode, name)
	}
}

func TestURLIsTreatedAsAKeyOnlyIfAServerIsGiven(t *testing.T) {
	t.Parallel()
	require.Error(t, (&Servers{Env: clitest.Lookup(nil)}).RefuseAsKey("redis://db"))
	require.NoError(t, (&Servers{Env: clitest.Lookup(nil)}).RefuseAsKey("redis:backup"))
	require.NoError(t, (&Servers{Env: clitest.Lookup(nil), urls: []string{"db"}}).RefuseAsKey("redis://db"))
}

func TestWaitForReplicasEndsBeforeTheClientGivesUp(t *testing.T) {
	t.Parallel()
	for _, topology := range []string{"", "--cluster", "--sentinel main"} {
		for query, want := range map[string]time.Duration{
			"": 500 * time.Millisecond, "?read_timeout=-1": 500 * time.Millisecond, "?read_timeout=200ms": 100 * time.Millisecond, "?read_timeout=4s": 2 * time.Second,
		} {
			s, err := resolved(t, nil, strings.Fields(topology+" -u redis://host.test"+query)...)
			require.NoError(t, err)
			require.Equal(t, want, s.Replicas.timeout, topology+query)
		}
	}
}

func TestTheCommandMatchesEitherKindOfSentinelClient(t *testing.T) {
	t.Parallel()
	sentinels := redistest.StartPatientSentinels(t, 1, 1).Sentinels
	for flags, cluster := range map[string]bool{"": false, " --failover-cluster": true, "?route_randomly=true": true} {
		s := parsed(t, nil, strings.Fields("--sentinel "+sentinels.Name+" -u "+sentinels.Addrs()[0]+flags)...)
		clients, err := s.Clients()
		require.NoError(t, err)
		_, is := clients[0].(*redis.ClusterClient)
		require.Equal(t, cluster, is, flags)
		require.Equal(t, []any{time.Second, -1}, []any{s.Failover.ReadTimeout, s.Failover.MaxRetries}, "to get past a silent sentinel")
		require.NoError(t, clients[0].Set(t.Context(), "key", flags, 0).Err())
		Discard(clients...)
	}
	clitest.Nowhere(t).Output(t, exit.Usage, "--failover-cluster", "ls")
}
