package suite

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// listing returns what Locks yields, by key.
func listing(t *testing.T, m *redislock.LockManager) map[string]redislock.Info {
	t.Helper()
	all := make(map[string]redislock.Info)
	for info, err := range m.Locks(ctx, "*") {
		require.NoError(t, err)
		all[info.Key] = info
	}
	return all
}

// breakWithGrace breaks the first holder of a key, and leaves it an hour.
func breakWithGrace(t *testing.T, m *redislock.LockManager, key string) {
	t.Helper()
	info, err := m.Inspect(ctx, key)
	require.NoError(t, err)
	require.NoError(t, m.Break(ctx, key, info.Holders[0].ID, redislock.WithBreakGrace(time.Hour)))
}

func TestLocksListsEveryKindOfHold(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	for name, start := range map[string]func(*testing.T, *topology){"single": startSingle, "cluster": startCluster(0)} {
		t.Run(name, func(t *testing.T) {
			on := new(topology)
			start(t, on)
			client := on.nodes[0]
			m, other := harness.NewManager(t, client), harness.NewManager(t, client)
			var locks []*redislock.Lock
			keep := func(l *redislock.Lock) *redislock.Lock {
				require.NoError(t, harness.Soon(t, l).Err)
				locks = append(locks, l)
				return l
			}
			keep(m.RLock(ctx, "read", time.Hour))
			keep(other.RLock(ctx, "read", time.Hour))
			permits, err := m.Semaphore("permits", 5).Acquire(ctx, 2, time.Hour)
			require.NoError(t, err)
			keep(permits)
			require.NoError(t, keep(m.Lock(ctx, "downgraded", time.Hour)).Downgrade(ctx))
			require.NoError(t, harness.Acquire(t, m, "resting", time.Minute, redislock.WithMinHold(time.Hour)).Unlock())
			require.NoError(t, harness.Acquire(t, m, "chosen", time.Minute, redislock.WithMinHold(time.Hour), redislock.WithValue("v")).Unlock())
			keep(m.Lock(ctx, "broken", time.Hour))
			breakWithGrace(t, other, "broken")
			keep(m.RLock(ctx, "broken reader", time.Hour))
			breakWithGrace(t, other, "broken reader")
			for _, data := range []string{"M.Sc.", "B.A.", "S.1.2", "P.1.x.2.y"} {
				require.NoError(t, client.Set(ctx, "data "+data, data, time.Hour).Err())
			}

			want := map[string]struct {
				mode    redislock.Mode
				holders int
			}{
				"read": {redislock.Shared, 2}, "permits": {redislock.Permits, 1}, "downgraded": {redislock.Shared, 1},
				"resting": {}, "chosen": {}, "broken": {}, "broken reader": {redislock.Shared, 0},
			}
			for key := range want {
				other.Lock(ctx, key, time.Minute)
				harness.AwaitWaiters(t, client, key, 1)
			}
			listed := listing(t, m)
			require.Len(t, listed, len(want))
			for key, want := range want {
				inspected, err := m.Inspect(ctx, key)
				require.NoError(t, err)
				require.Len(t, inspected.Queue, 1, key)
				for _, info := range []redislock.Info{listed[key], inspected} {
					require.False(t, info.Free, key)
					require.Equal(t, want.mode, info.Mode, key)
					require.Len(t, info.Holders, want.holders, key)
					require.Equal(t, 1, info.QueueLen, key)
					if want.holders == 0 {
						require.InDelta(t, time.Hour, info.FreeIn, float64(5*time.Minute), key)
					} else {
						require.Zero(t, info.FreeIn, key)
					}
				}
			}
			require.EqualValues(t, 5, listed["permits"].Limit)
			require.Empty(t, listed["broken"].MinHoldID)
			require.Len(t, listed["resting"].MinHoldID, 12)
			require.Len(t, listed["chosen"].MinHoldID, 12)
			require.NoError(t, other.Close())
			for _, l := range locks {
				_ = l.Unlock() // some were broken
			}
		})
	}
}

// Readers that have died stay in the set until a script writes to it.
func TestInspectSeesALivingReaderBehindManyDeadOnes(t *testing.T) {
	harness.Parallel(t)
	client := redistest.Start(t).Client(nil)
	m := harness.NewManager(t, client)
	l, err := m.TryRLock(ctx, "key", time.Hour)
	require.NoError(t, err)
	for i := range 200 {
		require.NoError(t, client.ZAdd(ctx, protocol.KeysOf("key").Sharers, redis.Z{Score: 1, Member: fmt.Sprint("1:dead", i)}).Err())
	}
	require.Len(t, listing(t, m)["key"].Holders, 1)
	require.NoError(t, client.ZRemRangeByScore(ctx, protocol.KeysOf("key").Sharers, "1", "1").Err())
	require.NoError(t, l.Unlock())
}

func TestClusterQueriesWaitForSlotMigration(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	client := c.Client(nil)
	require.NoError(t, client.Set(ctx, "key", "manager.2.0123456789abcdef", time.Hour).Err()) // as a holder has left it
	slot := int(protocol.SlotOf("key"))
	for name, ask := range map[string]func(m *redislock.LockManager) (redislock.Info, error){
		"Inspect": func(m *redislock.LockManager) (redislock.Info, error) { return m.Inspect(ctx, "key") },
		"Locks": func(m *redislock.LockManager) (redislock.Info, error) {
			for info, err := range m.Locks(ctx, "*") {
				return info, err
			}
			return redislock.Info{}, nil
		},
	} {
		from, err := c.Owner(slot)
		require.NoError(t, err)
		to, node := harness.OtherMaster(t, c, slot), c.Node(from)
		require.NoError(t, c.BeginMove(slot, to))

		short, cancel := context.WithTimeout(ctx, time.Second)
		impatient := harness.NewManager(t, c.Client(nil))
		_, err = impatient.Inspect(short, "key")
		cancel()
		require.ErrorIs(t, err, context.DeadlineExceeded, "it waits for as long as it may")
		require.NoError(t, impatient.Close())

		require.NoError(t, node.ConfigResetStat(ctx).Err())
		m, failed := harness.NewManager(t, c.Client(nil)), make(chan error, 1)
		var info redislock.Info
		go func() {
			var err error
			info, err = ask(m)
			failed <- err
		}()
		harness.Eventually(t, "the question is refused", func() bool {
			return node.InfoMap(ctx, "errorstats").Item("Errorstats", "errorstat_TRYAGAIN") != ""
		})
		require.NoError(t, c.MoveKeys(slot, to))
		require.NoError(t, c.EndMove(slot, to))
		require.NoError(t, harness.Receive(t, failed), name)
		require.Len(t, info.Holders, 1, name)
	}
}

func TestQueriesWorkWhenRedisIsOutOfMemory(t *testing.T) {
	harness.Parallel(t)
	client := redistest.Start(t).Client(nil)
	m := harness.NewManager(t, client)
	l := harness.Acquire(t, m, "key", time.Hour)
	require.NoError(t, client.ConfigSet(ctx, "maxmemory", "1").Err())
	require.ErrorContains(t, client.Set(ctx, "more", 1, 0).Err(), "OOM")

	asker := harness.NewManager(t, client)
	info, err := asker.Inspect(ctx, "key")
	require.NoError(t, err)
	require.Len(t, info.Holders, 1)
	require.Len(t, listing(t, asker), 1)
	_, err = asker.Leader(ctx, "nobody")
	require.ErrorIs(t, err, redislock.ErrNoLeader)
	require.NoError(t, l.Unlock())
}
