package servers

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// A replicatedMaster has two replicas, and the keys with the tag {b}.
type replicatedMaster struct {
	*redisserver.Server
	replicas []*redis.Client
	admin    *redis.Client
	stale    func() redis.UniversalClient // returns a client that learns of no failover
}

var replicatedMasters = map[string]func(*testing.T) replicatedMaster{
	"Sentinel": func(t *testing.T) replicatedMaster {
		s := redistest.StartSentinels(t, 2, 3)
		replicas := []*redis.Client{s.Node(s.Replicas[0]), s.Node(s.Replicas[1])}
		return replicatedMaster{s.Master, replicas, s.Node(s.Master), func() redis.UniversalClient { return s.Node(s.Master) }}
	},
	"Cluster": func(t *testing.T) replicatedMaster {
		c := redistest.StartCluster(t, 3, 2)
		master, replicas := c.Servers[0], []*redis.Client{c.Node(c.Servers[3]), c.Node(c.Servers[4])}
		require.Same(t, master, harness.SlotOwner(t, c, int(protocol.SlotOf("{b}"))))
		//lint:ignore SA1019 ClusterOptions.ClusterSlots takes the reply of this command
		slots, err := c.Node(master).ClusterSlots(ctx).Result()
		require.NoError(t, err)
		return replicatedMaster{master, replicas, c.Node(master), func() redis.UniversalClient {
			return c.Client(func(o *redis.ClusterOptions) {
				o.ClusterSlots = func(context.Context) ([]redis.ClusterSlot, error) { return slots, nil }
			})
		}}
	},
}

// awaitReplacement returns the promoted replica, once the other one follows it.
func (m replicatedMaster) awaitReplacement(t *testing.T) (heir *redis.Client) {
	harness.Eventually(t, "both replicas have left the master", func() bool {
		for _, heir = range m.replicas {
			if strings.Contains(heir.Info(ctx, "replication").Val(), "state=online") {
				return true
			}
		}
		return false
	})
	return heir
}

// A master wakes from a freeze, and runs the requests in its buffers before it notices that its replicas have left.
func TestReplacedMasterGrantsNoLockWithReplicas(t *testing.T) {
	harness.Parallel(t)
	harness.SkipIfShort(t)
	for name, start := range replicatedMasters {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			master := start(t)
			m := harness.NewManager(t, master.stale(), redislock.WithReplicas(1, time.Second))
			defer m.Close() // which fails if the demoted master refuses a release
			harness.Eventually(t, "a replica confirms locks", func() bool {
				return m.Do(ctx, "{b}earlier", time.Minute, func(context.Context) error { return nil }) == nil
			})

			require.NoError(t, master.Freeze())
			waiting, giveUp := context.WithCancel(ctx)
			defer giveUp()
			l := m.Lock(waiting, "{b}key", time.Minute)
			require.True(t, master.awaitReplacement(t).SetNX(ctx, "{b}key", "another holder", time.Hour).Val())
			require.NoError(t, master.Thaw())
			require.NoError(t, master.admin.Ping(ctx).Err())
			time.AfterFunc(2*time.Second, giveUp) // a call that was refused or redirected goes on waiting
			require.Error(t, l.Wait().Err)
		})
	}
}
