package queue

import (
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// G9
func TestLongMinimumHoldsDoNotPileUp(t *testing.T) {
	be, x := newOfflineBackend(t, "key")
	be.Mu.Lock()
	defer be.Mu.Unlock()
	defer be.minHolds.stop()
	release := func(value string, left time.Duration) {
		o := &op{ticket: x}
		x.Value, o.Cmd.Cmd = value, redis.NewCmdResult(left.Milliseconds(), nil)
		released, err := be.minHolds.begin(o)
		require.NoError(t, err)
		require.True(t, released)
	}

	for i := range 20_000 {
		release(strconv.Itoa(i), 24*time.Hour)
	}
	require.Equal(t, 10_000, len(be.minHolds))

	release("short", time.Minute)
	require.NotNil(t, be.minHolds[x.minHoldValue()], "a short hold would end late")
}
