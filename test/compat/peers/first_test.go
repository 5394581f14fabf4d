package peers

import (
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

var managers sync.Map // by client

func locksOf(client redis.UniversalClient) (*redislock.LockManager, error) {
	known, ok := managers.Load(client)
	if !ok {
		manager, err := redislock.NewLockManager(client)
		if err != nil {
			return nil, err
		}
		known, _ = managers.LoadOrStore(client, manager)
	}
	return known.(*redislock.LockManager), nil
}

func TestEachClientHasOneManager(t *testing.T) {
	w := newWorld(t)
	found := make([]*redislock.LockManager, 20)
	var all sync.WaitGroup
	for i := range found {
		all.Go(func() {
			var err error
			found[i], err = locksOf(w.client)
			assert.NoError(t, err)
		})
	}
	all.Wait()
	for _, locks := range found {
		require.Same(t, found[0], locks)
	}
	other, err := locksOf(w.server.Client(patient))
	require.NoError(t, err)
	require.NotSame(t, found[0], other)
	require.NoError(t, w.try(found[0]))
	require.ErrorIs(t, w.try(other), redislock.ErrNotAcquired)
	require.ErrorIs(t, errOf(locksOf(nil)), redislock.ErrInvalidArgument)
}

func TestVanishedWaiterCostsOneTTL(t *testing.T) {
	w := newWorld(t)
	w.freeWithALine()
	require.ErrorIs(t, w.try(w.locks), redislock.ErrNotAcquired)
	w.leaseIs(ttl)
}

func TestOldErrorTextsDoNotMatch(t *testing.T) {
	w := newWorld(t)
	w.hold()
	ours := w.try(w.locks)
	for text, theirs := range map[string]error{"lock already taken": w.mutex().TryLock(), "not obtained": errOf(w.obtain(nil))} {
		require.ErrorContains(t, theirs, text)
		require.NotContains(t, ours.Error(), text)
	}
}

func TestACLForTheKeyAloneIsNotEnough(t *testing.T) {
	w := newWorld(t)
	require.NoError(t, w.client.Do(w.ctx, "acl", "setuser", "app", "on", ">secret", "~"+key, "+@all").Err())
	locks, err := locksOf(w.server.Client(func(o *redis.Options) { o.Username, o.Password = "app", "secret" }))
	require.NoError(t, err)
	require.ErrorContains(t, w.try(locks), "NOPERM")
	require.NoError(t, w.client.Do(w.ctx, "acl", "setuser", "app", "~redislock:*", "&redislock:*").Err())
	w.eventually(func() bool { return !w.exists(key) })
	require.NoError(t, w.try(locks))
}
