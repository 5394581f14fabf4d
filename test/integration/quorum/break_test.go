package quorum

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// A break notice from a single node is enough to end a lock, and so is the break record on a single node.
func TestHolderLearnsOfAMissedBreakFromOneNode(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		holder := q.Process()
		l := harness.Acquire(t, holder.LockManager, "key", time.Hour)
		time.Sleep(time.Minute)
		for _, way := range holder.Ways {
			way.GoAway()
		}
		require.NoError(t, q.Process().Break(ctx, "key", harness.ManagerID(l)))
		holder.Ways[0].ComeBack()
		time.Sleep(10 * time.Second)
		require.ErrorIs(t, l.Err(), redislock.ErrBroken)
		q.RequireFree("key")
	})
}

func TestBreakThatLosesItsRepliesSucceeds(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		l := harness.Acquire(t, q.Process().LockManager, "key", time.Hour)
		time.Sleep(time.Second)
		breaker, script := q.Process(), "local function leaseOf" // matches the script's text, which is sent after NOSCRIPT
		for _, way := range breaker.Ways {
			way.Loses.Store(&script)
		}
		require.NoError(t, breaker.Break(ctx, "key", harness.ManagerID(l)))
		time.Sleep(time.Second)
		for _, way := range breaker.Ways {
			require.Nil(t, way.Loses.Load())
		}
		harness.RequireBroken(t, l)
	})
}

// A node was out of reach when a majority confirmed the release. Another attempt there would hit the next lock.
func TestReleaseValueIsNotRepeatedAfterItHasReturned(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		releaser, next, value := q.Process(), q.Process(), redislock.WithValue("worker")
		require.NoError(t, harness.Acquire(t, releaser.LockManager, "warm", time.Minute).Unlock())
		harness.Acquire(t, q.Process().LockManager, "key", time.Second, value)
		time.Sleep(100 * time.Millisecond)
		releaser.Ways[2].Refused.Store(true)
		releaser.Ways[2].Cut()
		require.NoError(t, releaser.ReleaseValue(ctx, "key", "worker"))

		time.Sleep(3 * time.Second)
		harness.Acquire(t, next.LockManager, "key", time.Minute, value)
		releaser.Ways[2].Refused.Store(false)
		time.Sleep(5 * time.Second)
		require.Equal(t, []string{"worker", "worker", "worker"}, q.Values("key"))
	})
}
