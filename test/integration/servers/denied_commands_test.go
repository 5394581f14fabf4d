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
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// forbidding are rules of users who may not do what locks need, beside "+@all".
var forbidding = map[string][]string{
	"scripts":   {"~*", "&*", "+@all", "-eval", "-evalsha"},
	"side keys": {"~app:*", "&*", "+@all"},
}

// Who may not run scripts, or not touch the library's own keys, is told so each time,
// and nothing is left in Redis.
func TestDeniedCommandLeavesNoKeys(t *testing.T) {
	harness.Parallel(t)
	for name, rules := range forbidding {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t)
			admin := server.Client(nil)
			m := harness.NewManager(t, harness.ACLClient(t, server, rules), redislock.WithPrefix("app:"))
			for range 2 {
				_, err := m.TryLock(ctx, "key", time.Hour)
				require.ErrorContains(t, err, "NOPERM")
				require.NotErrorIs(t, err, redislock.ErrNotAcquired)
				require.ErrorContains(t, harness.Soon(t, m.Lock(ctx, "key", time.Hour)).Err, "NOPERM")
			}
			require.Empty(t, admin.Keys(ctx, "*").Val())
		})
	}
}

// What is forbidden later, while locks are held, is undone by plain commands.
func TestAcquireIsRolledBackAfterAPermissionIsRevoked(t *testing.T) {
	harness.Parallel(t)
	for name, rules := range forbidding {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t)
			admin := server.Client(nil)
			m := harness.NewManager(t, harness.ACLClient(t, server, []string{"~*", "&*", "+@all"}), redislock.WithPrefix("app:"))
			require.NoError(t, harness.Acquire(t, m, "warm", time.Hour).Unlock())
			held, taken := harness.Acquire(t, m, "held", time.Hour), harness.Acquire(t, m, "taken", time.Hour)
			require.NoError(t, admin.Set(ctx, "app:taken", "another's", time.Hour).Err())

			args := []any{"acl", "setuser", "locker", "resetkeys"}
			for _, rule := range rules {
				args = append(args, rule)
			}
			require.NoError(t, admin.Do(ctx, args...).Err())
			for _, key := range []string{"key", "key", "another"} {
				l, err := m.TryLock(ctx, key, time.Hour)
				if err == nil { // plain commands were enough, as the fence was up to date
					require.NoError(t, l.Unlock())
					continue
				}
				require.ErrorContains(t, err, "NOPERM")
			}
			require.NoError(t, held.Unlock())
			harness.RequireFoundLost(t, taken)
			harness.Eventually(t, "all is undone", func() bool {
				return admin.Exists(ctx, "app:held", "app:key", "app:another").Val() == 0
			})
			require.Equal(t, "another's", admin.Get(ctx, "app:taken").Val())
			if ttl, err := admin.TTL(ctx, protocol.FenceKey).Result(); err != redis.Nil {
				require.Positive(t, ttl)
			}
			require.NoError(t, admin.Del(ctx, "app:taken").Err())
		})
	}
}

// What is undone after a refusal is one's own: not the key of another who goes by the same value.
func TestRollbackAfterADeniedCommandKeepsALockWithTheSameValue(t *testing.T) {
	harness.Parallel(t)
	for _, caller := range []string{"is cancelled", "looks at the key", "tries"} {
		t.Run("the caller "+caller, func(t *testing.T) {
			server := redistest.Start(t)
			admin := server.Client(nil)
			var log harness.LogBuffer
			m := harness.NewManager(t, harness.ACLClient(t, server, []string{"~*", "&*", "+@all"}), redislock.WithLogger(log.Logger()))
			holder := harness.Acquire(t, harness.NewManager(t, admin, redislock.WithKeyspaceEvents(redislock.KeyspaceOff)), "key", time.Hour, harness.WorkerValue)
			forbid := func() {
				// Without the answer to a request that has stalled, the caller could not know that the key is another's.
				harness.Eventually(t, "all is answered", func() bool { return m.Stats().Requests == 0 })
				require.NoError(t, admin.Do(ctx, "acl", "setuser", "locker", "-eval", "-evalsha").Err())
			}
			if caller == "tries" {
				_, err := m.TryLock(ctx, "key", time.Hour, harness.WorkerValue) // the next one will use a script
				require.ErrorIs(t, err, redislock.ErrNotAcquired)
				forbid()
				_, err = m.TryLock(ctx, "key", time.Hour, harness.WorkerValue)
				require.Error(t, err)
			} else {
				cancellable, cancel := context.WithCancel(ctx)
				defer cancel()
				waiter := m.Lock(cancellable, "key", time.Hour, harness.WorkerValue)
				harness.AwaitEvents(t, m, admin, "key")
				forbid()
				if caller == "is cancelled" {
					cancel()
					require.ErrorIs(t, harness.Soon(t, waiter).Err, context.Canceled)
				} else {
					require.NoError(t, admin.Publish(ctx, "__keyspace@0__:key", "del").Err())
					require.Error(t, harness.Soon(t, waiter).Err)
				}
				harness.Eventually(t, "its release has been refused", func() bool { return strings.Contains(log.String(), "release failed") })
			}
			harness.Eventually(t, "all is undone", inside.Of(m).Idle)
			require.NoError(t, holder.Extend(ctx, time.Hour), "its key was removed")
			require.NoError(t, holder.Unlock())
		})
	}
}

// The same on a quorum, whose nodes refuse a command of the vote, and none of the release.
func TestQuorumRejectedVoteKeepsALockWithTheSameValue(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	holder := harness.Acquire(t, ns.Manager(), "key", time.Hour, harness.WorkerValue)
	harness.Eventually(t, "all nodes have the key", func() bool { return ns.Holders("key", holder.Value()) == 3 })
	var clients []redis.UniversalClient
	for _, server := range ns.Servers {
		clients = append(clients, harness.ACLClient(t, server, []string{"~*", "&*", "+@all", "-time"}))
	}
	m := harness.NewQuorum(t, clients)
	_, err := m.TryLock(ctx, "key", time.Hour, harness.WorkerValue)
	require.Error(t, err)
	harness.Eventually(t, "all is undone", inside.Of(m).Idle)
	require.Equal(t, 3, ns.Holders("key", holder.Value()))
	require.NoError(t, holder.Unlock())
}

// Where EVAL is known and EVALSHA is not, the first call of each script is carried out, and
// no other: locks are released all the same, and no error shows an owner value, although
// Redis repeats the request.
func TestServerLacksACommand(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t, "--rename-command", "EVALSHA", "")
	client := server.Client(nil)
	var log harness.LogBuffer
	m := harness.NewManager(t, client, redislock.WithLogger(log.Logger()))
	for i := range 3 {
		l, err := m.TryLock(ctx, "k", time.Hour)
		if err != nil {
			require.ErrorContains(t, err, "unknown command")
			require.NotErrorIs(t, err, redislock.ErrNotAcquired)
			continue
		}
		for range 2 {
			if err := l.Extend(ctx, time.Hour); err != nil {
				require.ErrorContains(t, err, "unknown command")
				require.NotContains(t, err.Error(), l.Value())
			}
		}
		require.NoError(t, l.Unlock(), i)
		require.NotContains(t, log.String(), l.Value())
	}
	harness.Eventually(t, "the failure is logged", func() bool { return strings.Contains(log.String(), "unknown command") })
	require.Zero(t, client.Exists(ctx, "k").Val())
}
