package servers

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// Waiters follow a slot to another server and keep their places: the old server
// says so by leaving their channel. Nothing else tells them, be it a probe after 10 s or a
// look at the line after an event: until they have followed, no request of theirs comes
// through.
func TestClusterWaitersFollowTheirSlot(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	client := c.Client(nil)
	var managers [3]*redislock.LockManager
	var requests harness.Gate
	for i := range managers {
		client := c.Client(func(o *redis.ClusterOptions) {
			o.NewClient = func(node *redis.Options) *redis.Client {
				client := redis.NewClient(node)
				client.AddHook(harness.PipelineHook(requests.Pass))
				return client
			}
		})
		managers[i] = harness.NewManager(t, client, redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
	}
	slot := slotOf(t, client, "key")
	holder := harness.Acquire(t, managers[0], "key", time.Minute)
	order := &harness.Turns{T: t}
	for i := range 12 {
		order.Add(i, managers[i%3].Lock(ctx, "key", time.Minute))
		harness.AwaitWaiters(t, client, "key", i+1)
	}
	for range 3 {
		for _, m := range managers {
			harness.Eventually(t, "nothing is under way that may find out by itself", func() bool {
				return inside.Of(m).Listens("key") && m.Stats().Requests == 0 && !inside.Of(m).IsRefreshingTopology()
			})
		}
		open := requests.Shut(t)
		to := harness.OtherMaster(t, c, slot)
		require.NoError(t, c.Move(slot, to))
		harness.Eventually(t, "all listen at the new server", func() bool {
			return listeners(t, c, client, to, slot) == len(managers)
		})
		open()
		require.NoError(t, holder.Extend(ctx, time.Minute))
	}
	start := time.Now()
	require.NoError(t, holder.Unlock())
	order.RequireInOrder()
	t.Log("all served within", time.Since(start))
	clean(t, c, client)
}

// clean checks that nothing is left on any server but what goes by itself.
func clean(t *testing.T, c *redistest.Cluster, client *redis.ClusterClient) {
	t.Helper()
	harness.Eventually(t, "nothing left in the cluster", func() bool {
		left := false
		var mu sync.Mutex
		err := client.ForEachMaster(ctx, func(ctx context.Context, node *redis.Client) error {
			keys, err := node.Keys(ctx, "*").Result()
			mu.Lock()
			defer mu.Unlock()
			for _, key := range keys {
				left = left || !strings.HasPrefix(key, protocol.FenceKey) && !strings.HasPrefix(key, protocol.SkippedKeys) && !strings.HasPrefix(key, protocol.ManagerOf(""))
			}
			return err
		})
		return err == nil && !left
	})
}

// Slots move to and fro under load, also to a node that has just joined. Nobody
// fails, nobody is left behind, and keys in other slots do not notice.
func TestClusterSlotsMoveUnderLoad(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	client := c.Client(nil)
	work := newLoad(t)
	var managers [3]*redislock.LockManager
	for i := range managers {
		managers[i] = harness.NewManager(t, c.Client(nil))
		for j := range 6 {
			work.run(managers[i], "{moving}:"+strconv.Itoa(j%2), 20*time.Second)
			work.run(managers[i], fmt.Sprint("own:", i, ":", j), 20*time.Second)
		}
	}
	slot, calm := slotOf(t, client, "{moving}"), "calm"
	require.NotEqual(t, slot, slotOf(t, client, calm))

	joined, err := c.Join()
	require.NoError(t, err)
	holder := harness.Acquire(t, managers[0], calm, time.Minute)
	order := &harness.Turns{T: t}
	for i := range 30 {
		order.Add(i, managers[i%3].Lock(ctx, calm, time.Minute))
		harness.AwaitWaiters(t, client, calm, i+1)
	}
	for i := range 4 {
		to := harness.OtherMaster(t, c, slot)
		if i == 2 {
			to = joined
		}
		require.NoError(t, c.Move(slot, to))
		work.goesOn(500)
	}
	require.NoError(t, holder.Unlock())
	order.RequireInOrder()
	work.end()
	clean(t, c, client)
}

// While the keys of a slot are on their way, what needs several of them has to
// wait, as a free key does for its token; a lease that is extended has not.
func TestClusterCallsDuringSlotMigration(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	client := c.Client(nil)
	refused := new(tryAgainHook)
	m := harness.NewManager(t, c.Client(refused.onNodes))
	slot := slotOf(t, client, "{slot}")
	to := harness.OtherMaster(t, c, slot)
	l := harness.Acquire(t, m, "{slot}held", 30*time.Second)
	waiting := m.Lock(ctx, "{slot}held", time.Minute)
	harness.AwaitWaiters(t, client, "{slot}held", 1)
	description := protocol.DescriptionOf("{slot}held", "")
	harness.Eventually(t, "the long hold is described", func() bool { return client.Exists(ctx, description).Val() == 1 })
	requireDescriptionExpires := func(lease time.Duration) {
		t.Helper()
		left, err := client.PTTL(ctx, description).Result()
		require.NoError(t, err)
		require.NotEqualValues(t, -1, left, "the description never expires")
		require.LessOrEqual(t, left, lease+time.Minute)
	}
	requireDescriptionExpires(30 * time.Second)
	noted := harness.Acquire(t, m, "{slot}noted", time.Minute, redislock.WithNote(map[string]string{"job": "42"}))
	harness.Eventually(t, "the note is there to be removed", func() bool { return client.Del(ctx, protocol.AboutOf("{slot}noted")).Val() == 1 })

	require.NoError(t, c.BeginMove(slot, to))
	require.NoError(t, l.Extend(ctx, time.Minute))
	require.NoError(t, c.MoveKeys(slot, to))
	require.NoError(t, l.Extend(ctx, 2*time.Minute))
	left, err := client.PTTL(ctx, "{slot}held").Result()
	require.NoError(t, err)
	require.Greater(t, left, time.Minute)
	free := m.Lock(ctx, "{slot}free", 10*time.Second)
	require.NoError(t, noted.Extend(ctx, time.Minute)) // which writes the note again
	harness.Eventually(t, "the note is refused", func() bool { return refused.has(protocol.AboutOf("{slot}noted")) })

	unlocked := make(chan error, 1)
	go func() { unlocked <- l.Unlock() }()
	require.NoError(t, c.EndMove(slot, to))
	require.NoError(t, harness.Receive(t, unlocked))
	harness.Serve(t, free)
	harness.Serve(t, waiting)
	harness.Eventually(t, "the note is written again", func() bool {
		return client.Exists(ctx, protocol.AboutOf("{slot}noted")).Val() == 1
	})
	info, err := m.Inspect(ctx, "{slot}noted")
	require.NoError(t, err)
	require.Equal(t, "42", info.Holders[0].Note["job"])
	require.NoError(t, noted.Unlock())

	// The description can outlast the hold: Redis refuses its erasure during the move, or the retry of a refused write
	// lands between the erasure and the release. It then has to expire at most a minute after the lease.
	requireDescriptionExpires(2 * time.Minute)
	require.NoError(t, client.Del(ctx, description).Err())
	clean(t, c, client)
}

// A tryAgainHook notes the keys of the commands that Redis has answered with TRYAGAIN.
type tryAgainHook struct{ args sync.Map }

// onNodes adds the hook to the clients of all nodes.
func (h *tryAgainHook) onNodes(o *redis.ClusterOptions) {
	o.NewClient = func(node *redis.Options) *redis.Client {
		client := redis.NewClient(node)
		client.AddHook(h)
		return client
	}
}

// has reports whether a command with that key was refused.
func (h *tryAgainHook) has(key string) bool {
	_, ok := h.args.Load(key)
	return ok
}

func (h *tryAgainHook) note(cmds ...redis.Cmder) {
	for _, cmd := range cmds {
		if redis.HasErrorPrefix(cmd.Err(), "TRYAGAIN") {
			for _, arg := range cmd.Args() {
				h.args.Store(fmt.Sprint(arg), true)
			}
		}
	}
}

func (h *tryAgainHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h *tryAgainHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		cmd.SetErr(next(ctx, cmd))
		h.note(cmd)
		return cmd.Err()
	}
}

func (h *tryAgainHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		defer h.note(cmds...)
		return next(ctx, cmds)
	}
}

// A script could start in a slot that migrates if all its keys exist, and Redis would stop it at the first use of a key
// that it has emptied. So whatever changes the line waits for the end of the move, at either server, and then succeeds.
func TestClusterRunsNoPartialScriptDuringSlotMigration(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	client := c.Client(nil)
	refused := new(tryAgainHook)
	m, waiters := harness.NewManager(t, c.Client(refused.onNodes)), harness.NewManager(t, c.Client(refused.onNodes))
	lock := func(m *redislock.LockManager, key string, reads bool) *redislock.Lock {
		if reads {
			return m.RLock(ctx, key, time.Minute)
		}
		return m.Lock(ctx, key, time.Minute)
	}
	unlock := func(holder, _ *redislock.Lock) error { return holder.Unlock() }
	for name, tt := range map[string]struct {
		holderReads, waiterReads bool
		call                     func(holder, waiter *redislock.Lock) error
		serves                   bool
	}{
		"a reader leaves to a writer": {true, false, unlock, true},
		"a writer leaves to a reader": {false, true, unlock, true},
		"a writer leaves to a writer": {false, false, unlock, true},
		"the only waiter leaves":      {true, false, func(_, waiter *redislock.Lock) error { return waiter.Unlock() }, false},
		"Downgrade":                   {false, true, func(holder, _ *redislock.Lock) error { return holder.Downgrade(ctx) }, true},
		"TryUpgrade":                  {true, false, func(holder, _ *redislock.Lock) error { return holder.TryUpgrade(ctx) }, false},
	} {
		for _, at := range []string{"source", "target"} {
			t.Run(name+" at the "+at, func(t *testing.T) {
				key := t.Name()
				keys, slot := protocol.KeysOf(key), slotOf(t, client, key)
				holder := lock(m, key, tt.holderReads)
				require.NoError(t, holder.Wait().Err)
				waiter := lock(waiters, key, tt.waiterReads)
				harness.AwaitWaiters(t, client, key, 1)
				require.NoError(t, client.ZAdd(ctx, keys.Skipped, redis.Z{Score: 1, Member: "skipped earlier"}).Err())
				require.NoError(t, client.ZAdd(ctx, keys.Sharers, redis.Z{Score: -1, Member: "S.1.earlier"}).Err())
				fence, _, _ := protocol.SharedNames(protocol.SlotTag(uint16(slot)))
				require.EqualValues(t, 6, client.Exists(ctx, key, keys.Queue, fence, keys.Shortest, keys.Skipped, keys.Sharers).Val())

				to := harness.OtherMaster(t, c, slot)
				require.NoError(t, c.BeginMove(slot, to))
				if at == "target" {
					require.NoError(t, c.MoveKeys(slot, to))
				}
				require.NoError(t, holder.Extend(ctx, 2*time.Minute), "a lease goes on meanwhile")

				done := make(chan error, 1)
				go func() { done <- tt.call(holder, waiter) }()
				harness.Eventually(t, "the script is refused", func() bool {
					return refused.has(keys.Skipped) || len(done) > 0 // only the scripts that change a line name that key
				})
				require.Empty(t, done, "it has run amid the move")
				require.NoError(t, c.MoveKeys(slot, to))
				require.NoError(t, c.EndMove(slot, to))
				require.NoError(t, harness.Receive(t, done))
				if !tt.serves {
					require.NoError(t, holder.Unlock())
				}
				if waiter.Err() == nil {
					harness.Serve(t, waiter)
				}
				_ = holder.Unlock()
				harness.Eventually(t, "the key is free", func() bool { return client.Exists(ctx, key, keys.Queue).Val() == 0 })
			})
		}
	}
}

// A probe that follows an ASK finds no subscriber at the importing server, and that is no fault.
func TestClusterSlotMigrationRaisesNoSubscriptionAlert(t *testing.T) {
	harness.Parallel(t)
	harness.SkipIfShort(t)
	c := redistest.StartCluster(t, 2, 0)
	client := c.Client(nil)
	var log harness.LogBuffer
	m := harness.NewManager(t, client, redislock.WithKeyspaceEvents(redislock.KeyspaceOff), redislock.WithLogger(log.Logger()))
	require.NoError(t, client.Set(ctx, "key", "another program's, so it is rechecked every second", time.Hour).Err())
	l := m.Lock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, client, "key", 1)

	slot := slotOf(t, client, "key")
	to := harness.OtherMaster(t, c, slot)
	require.NoError(t, c.BeginMove(slot, to))
	require.NoError(t, c.MoveKeys(slot, to))
	importing := c.Node(to)
	harness.Eventually(t, "several probes have followed", func() bool {
		var calls int
		_, _ = fmt.Sscanf(importing.InfoMap(ctx, "commandstats").Item("Commandstats", "cmdstat_pubsub|shardnumsub"), "calls=%d", &calls)
		return calls >= 6
	})
	require.NotContains(t, log.String(), "level=ERROR")

	require.NoError(t, c.EndMove(slot, to))
	require.NoError(t, client.Del(ctx, "key").Err())
	harness.Serve(t, l)
}
