package api

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// Of very many keys only a portion is asked for at a time, and what follows a taken key is not asked for again and again.
func TestLockAllSplitsManyKeysIntoBatches(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	const n, taken = 3500, 10
	client := redistest.Start(t).Client(nil)
	m, other := harness.NewManager(t, client), harness.NewManager(t, client)
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprintf("%04d", i)
	}
	var blockers []*redislock.Lock
	for _, key := range keys[1500:][:taken] {
		blockers = append(blockers, harness.Acquire(t, other, key, time.Hour))
	}
	l := m.LockAll(ctx, keys, time.Hour)
	for _, blocker := range blockers {
		harness.AwaitWaiters(t, client, blocker.Key(), 1)
		require.NoError(t, blocker.Unlock())
	}
	require.NoError(t, harness.Soon(t, l).Err)
	require.Len(t, l.Tokens(), n)
	require.EqualValues(t, n, client.Exists(ctx, keys...).Val())
	stats := m.Stats()
	require.Less(t, stats.Acquired+stats.Taken+stats.Failed, uint64(2*n), "requests for a key")
	require.Less(t, stats.Extended, uint64(n), "the earlier keys are confirmed once")

	require.NoError(t, l.Extend(ctx, 2*time.Hour))
	require.Greater(t, time.Until(l.ValidUntil()), time.Hour)
	inside, cancel := l.Context(context.Background())
	defer cancel()
	_, err := m.Acquire(inside, keys[n-1], time.Minute)
	require.ErrorIs(t, err, redislock.ErrReentrant)
	require.NoError(t, l.Unlock())
	require.Zero(t, client.Exists(ctx, keys...).Val())
}

func TestExtensionInAQuorumDoesNotWaitBehindVotes(t *testing.T) {
	harness.SkipIfShort(t)
	const n = 600
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		l := harness.Acquire(t, p.LockManager, "held", time.Minute)
		time.Sleep(time.Second)
		keys := make([]string, n)
		for i := range keys {
			keys[i] = fmt.Sprint(i)
		}
		for _, w := range p.Ways {
			w.Delay.Store(int64(time.Millisecond))
		}
		all := p.LockAll(ctx, keys, time.Minute)
		synctest.Wait()
		require.NoError(t, l.Extend(ctx, time.Hour))
		for _, server := range q.Servers {
			require.Less(t, len(server.Keys()), n, "votes are still to come")
		}
		require.NoError(t, all.Wait().Err)
		require.NoError(t, all.Unlock())
		require.NoError(t, l.Unlock())
	})
}
