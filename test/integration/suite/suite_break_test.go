package suite

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

func suiteBreak(t *testing.T, on *site) {
	holder, waits, operator := on.manager(t), on.manager(t), on.manager(t)
	for name, opts := range map[string][]redislock.LockOption{"key": nil, "renewed": {redislock.WithAutoRenew(time.Hour)}} {
		key := on.key(t, name)
		l := harness.Acquire(t, holder, key, time.Minute, opts...)
		next := waits.Lock(ctx, key, time.Minute)
		on.awaitWaiting(t, key, 1)
		require.NoError(t, operator.Break(ctx, key, harness.ManagerID(l), redislock.WithReason("it hangs")))
		harness.RequireBroken(t, l)
		require.ErrorContains(t, l.Err(), "it hangs")
		require.NoError(t, harness.Soon(t, next).Err)
		require.ErrorIs(t, operator.Break(ctx, key, harness.ManagerID(l)), redislock.ErrNotHeld)
		require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
		require.Equal(t, next.Value(), on.owner(t, key), "the successor has lost it")
		require.NoError(t, next.Unlock())
	}
	key := on.key(t, "grace")
	l := harness.Acquire(t, holder, key, time.Minute)
	if on.majority > 0 {
		require.ErrorIs(t, operator.Break(ctx, key, harness.ManagerID(l), redislock.WithBreakGrace(time.Minute)), redislock.ErrInvalidArgument)
		require.NoError(t, l.Unlock())
		return
	}
	next := waits.Lock(ctx, key, time.Minute)
	on.awaitWaiting(t, key, 1)
	require.NoError(t, operator.Break(ctx, key, harness.ManagerID(l), redislock.WithBreakGrace(time.Minute)))
	harness.RequireBroken(t, l)
	require.False(t, harness.IsClosed(next.Settled()))
	require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
	harness.Serve(t, next)

	if on.polls {
		return
	}
	key = on.key(t, "shared")
	first, second := waits.RLock(ctx, key, time.Minute), holder.RLock(ctx, key, time.Minute)
	require.NoError(t, harness.Soon(t, first).Err)
	require.NoError(t, harness.Soon(t, second).Err)
	writer := operator.Lock(ctx, key, time.Minute)
	on.awaitWaiting(t, key, 1)
	require.NoError(t, operator.Break(ctx, key, harness.ManagerID(first)))
	harness.RequireBroken(t, first)
	require.NoError(t, second.Extend(ctx, time.Minute), "the other reader has lost it")
	require.False(t, harness.IsClosed(writer.Settled()))
	require.NoError(t, operator.Break(ctx, key, harness.ManagerID(second)))
	harness.RequireBroken(t, second)
	harness.Serve(t, writer)
}

// A deletion by another program is told before the next renewal, where events are on.
func suiteDeletionIsTold(t *testing.T, on *site) {
	if _, clustered := on.nodes[0].(interface{ ReloadState(context.Context) }); clustered {
		return // a key's events are told by its own master alone
	}
	key, m := on.key(t, "key"), on.manager(t)
	for _, node := range on.nodes {
		require.NoError(t, node.ConfigSet(ctx, "notify-keyspace-events", "Kgxe").Err())
	}
	l := harness.Acquire(t, m, key, time.Hour)
	harness.Eventually(t, "its events are listened to", func() bool {
		for _, node := range on.nodes {
			if len(node.PubSubChannels(ctx, "__keyspace*"+key).Val()) == 0 {
				return false
			}
		}
		return true
	})
	on.remove(t, key)
	harness.Receive(t, l.Done())
	require.ErrorIs(t, l.Err(), redislock.ErrLost)
	require.NotErrorIs(t, l.Err(), redislock.ErrBroken)
}

func suiteContended(t *testing.T, on *site) {
	holder, waits := on.manager(t), on.manager(t)
	for _, next := range []*redislock.LockManager{waits, holder} {
		key := on.key(t, "key")
		l := harness.Acquire(t, holder, key, time.Minute)
		contended := l.Contended()
		_, err := next.TryLock(ctx, key, time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.False(t, harness.IsClosed(contended))
		waiting := next.Lock(ctx, key, time.Minute)
		harness.Receive(t, contended)
		require.NoError(t, l.Unlock())
		harness.Serve(t, waiting)
	}
	if on.majority > 0 || on.polls {
		return
	}
	key := on.key(t, "shared")
	one, other := holder.RLock(ctx, key, time.Minute), waits.RLock(ctx, key, time.Minute)
	require.NoError(t, harness.Soon(t, one).Err)
	require.NoError(t, harness.Soon(t, other).Err)
	contended := []<-chan struct{}{one.Contended(), other.Contended()}
	writer := waits.Lock(ctx, key, time.Minute)
	for _, c := range contended {
		harness.Receive(t, c)
	}
	require.NoError(t, one.Unlock())
	require.NoError(t, other.Unlock())
	harness.Serve(t, writer)
}

func suiteSteal(t *testing.T, on *site) {
	key, holder, waits, thief := on.key(t, "key"), on.manager(t), on.manager(t), on.manager(t)
	l := harness.Acquire(t, holder, key, time.Minute)
	if on.majority > 0 {
		_, err := thief.Acquire(ctx, key, time.Minute, redislock.WithSteal(harness.ManagerID(l)))
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.NoError(t, l.Unlock())
		return
	}
	next := waits.Lock(ctx, key, time.Minute)
	on.awaitWaiting(t, key, 1)
	stolen := harness.Acquire(t, thief, key, time.Minute, redislock.WithSteal(harness.ManagerID(l)))
	harness.RequireBroken(t, l)
	require.Equal(t, stolen.Value(), on.owner(t, key))
	require.Greater(t, stolen.Token(), l.Token())
	require.False(t, harness.IsClosed(next.Settled()))
	_, err := thief.TryLock(ctx, key, time.Minute, redislock.WithSteal(harness.ManagerID(l)))
	require.ErrorIs(t, err, redislock.ErrNotAcquired, "it is another's by now")
	require.NoError(t, stolen.Unlock())
	harness.Serve(t, next)
}
