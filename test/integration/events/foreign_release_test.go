package events

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/test/integration/harness"
)

// The server of a bubble sends no keyspace events.
func TestReleaseByAnotherProgramIsFoundWithoutEvents(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Client.Set(ctx, "key", "another program's", time.Hour).Err())
		l := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Minute)
		b.Server.Del("key")
		closesWithin(t, time.Second+time.Millisecond, l.Settled(), "it looks once a second")
		require.NoError(t, l.Wait().Err)
	})
}
