package faults

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// A waiter with a chosen value may release the key only once it knows of its grant, which here arrives during Close.
func TestCloseReleasesTheGrantOfAChosenValue(t *testing.T) {
	harness.InBubbleWithDelays(t, new(harness.Bubble), func(t *testing.T, b *harness.Bubble, network *harness.Delayer) {
		holder := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		b.Manager.Lock(ctx, "key", time.Hour, harness.WorkerValue)
		time.Sleep(time.Second)

		grant := network.HoldIncoming(protocol.GrantChannel)
		require.NoError(t, holder.Unlock())
		leave, closed := network.HoldRequest(protocol.KeysOf("key").Queue), make(chan error)
		go func() { closed <- b.Manager.Close() }()
		synctest.Wait()
		grant()
		synctest.Wait()
		require.True(t, b.Server.Exists("key"), "Redis has handed the key over")
		leave()

		require.NoError(t, <-closed)
		require.False(t, b.Server.Exists("key"), "the key is taken for an hour, for nobody")
	})
}
