package suite

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// requireNoSharing checks that a quorum says what it cannot do. It reports whether the site
// is one.
func (on *site) requireNoSharing(t *testing.T, m *redislock.LockManager) bool {
	if on.majority == 0 && !on.polls {
		return false
	}
	_, err := m.TryRLock(ctx, on.key(t, "key"), time.Minute)
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	_, err = m.Semaphore(on.key(t, "key"), 3).TryAcquire(ctx, 1, time.Minute)
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	return true
}

func suiteReadersAndWriters(t *testing.T, on *site) {
	m, other := on.manager(t), on.manager(t)
	if on.requireNoSharing(t, m) {
		return
	}
	key := on.key(t, "key")
	first, second := m.RLock(ctx, key, time.Minute), other.RLock(ctx, key, time.Minute)
	require.NoError(t, harness.Soon(t, first).Err)
	require.NoError(t, harness.Soon(t, second).Err)
	writer := m.Lock(ctx, key, time.Minute)
	on.awaitWaiting(t, key, 1)
	third, fourth := m.RLock(ctx, key, time.Minute), other.RLock(ctx, key, time.Minute)
	on.awaitWaiting(t, key, 3)
	_, err := other.TryRLock(ctx, key, time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.NoError(t, first.Unlock())
	require.Zero(t, writer.Token(), "beside a reader")
	require.NoError(t, second.Extend(ctx, 2*time.Minute))
	require.NoError(t, second.Unlock())

	require.NoError(t, harness.Soon(t, writer).Err)
	require.Greater(t, writer.Token(), second.Token())
	written := writer.Token()
	require.NoError(t, writer.Downgrade(ctx))
	require.NoError(t, harness.Soon(t, third).Err)
	require.NoError(t, harness.Soon(t, fourth).Err)
	for _, reader := range []*redislock.Lock{writer, third, fourth} {
		require.Greater(t, reader.Token(), written)
	}
	taken, free := redislock.ErrNotAcquired, error(nil)
	if on.options != nil { // WithReplicas
		taken, free = redislock.ErrInvalidArgument, redislock.ErrInvalidArgument
	}
	require.ErrorIs(t, writer.TryUpgrade(ctx), taken)
	require.NoError(t, third.Unlock())
	require.NoError(t, fourth.Unlock())
	require.ErrorIs(t, writer.TryUpgrade(ctx), free)
	require.NoError(t, writer.Unlock())
	require.Empty(t, on.owner(t, key))
}

func suitePermits(t *testing.T, on *site) {
	m, other := on.manager(t), on.manager(t)
	if on.requireNoSharing(t, m) {
		return
	}
	key := on.key(t, "key")
	s := other.Semaphore(key, 3)
	two, err := m.Semaphore(key, 3).Acquire(ctx, 2, time.Minute)
	require.NoError(t, err)
	one, err := s.Acquire(ctx, 1, time.Minute)
	require.NoError(t, err)
	_, err = s.TryAcquire(ctx, 1, time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	_, err = m.Semaphore(key, 4).TryAcquire(ctx, 1, time.Minute)
	require.ErrorIs(t, err, redislock.ErrLimit)

	next := make(chan error, 1)
	go func() { next <- s.Do(ctx, 2, time.Minute, func(context.Context) error { return nil }) }()
	on.awaitWaiting(t, key, 1)
	require.NoError(t, one.Unlock())
	require.Empty(t, next)
	require.NoError(t, two.Unlock())
	require.NoError(t, harness.Receive(t, next))
	require.Empty(t, on.owner(t, key))
}
