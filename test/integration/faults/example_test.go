package faults

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// This is the worked example of test/README.md.
func TestWaiterGivesUpWhileItsGrantIsInFlight(t *testing.T) {
	harness.InBubbleWithDelays(t, new(harness.Bubble), func(t *testing.T, b *harness.Bubble, network *harness.Delayer) {
		holder := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		waiting, giveUp := context.WithCancel(ctx)
		waiter := b.Manager.Lock(waiting, "key", time.Hour)
		synctest.Wait() // the waiter is in the queue

		deliver := network.HoldIncoming(protocol.GrantChannel)
		require.NoError(t, holder.Unlock())
		require.True(t, b.Server.Exists("key"), "Redis has handed the key over")
		giveUp()
		require.ErrorIs(t, waiter.Wait().Err, context.Canceled)
		deliver()

		synctest.Wait()
		require.False(t, b.Server.Exists("key"), "the key is taken for an hour, for nobody")
	})
}
