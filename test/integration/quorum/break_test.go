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
		breaker, script := q.Process(), "HEXISTS" // matches the script's text, which is sent after NOSCRIPT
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
