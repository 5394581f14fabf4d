package sharing

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/test/integration/harness"
)

// The key of sharers outlasts their leases by a moment, in which it is free.
func TestWriterArrivesJustAfterADeadReadersLeaseExpires(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		dead := b.Another(t).Manager
		_, err := dead.TryRLock(ctx, "key", 10*time.Second)
		require.NoError(t, err)
		require.NoError(t, dead.Close())
		time.Sleep(10*time.Second + 50*time.Millisecond)
		require.True(t, b.Server.Exists("key"))
		l, err := b.Manager.TryLock(ctx, "key", time.Minute)
		require.NoError(t, err)
		require.Equal(t, l.Value(), b.Client.Get(ctx, "key").Val())
		require.NoError(t, l.Unlock())
	})
}
