package quorum

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// A notice counts from any one node, and so does the record that stands in for it.
func TestHolderThatMissedItsNoticeIsToldByOneNode(t *testing.T) {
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
		breaker, script := q.Process(), "HEXISTS" // the text follows a digest that the nodes do not know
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
