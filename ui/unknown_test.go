package redislockui_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

func TestCallersThatPollAreNotCountedAsNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t, redislock.WithPolling(time.Second))
		locks.Hold("order:42", time.Hour)
		defer locks.Lock(t.Context(), "order:42", time.Minute).Unlock()
		b := openPage(t, page, "key=order:42")
		time.Sleep(10 * time.Second)
		v := b.newest()
		require.True(t, v.WaitingUnknown)
		require.True(t, v.Rows[0].WaitingUnknown)
		require.True(t, v.Key.WaitingUnknown)
		require.NotContains(t, v.Plots.Waiting, new(0))
		require.NotContains(t, v.Plots.Handovers, new(0.0))
		require.False(t, v.PauseUnknown)
	})
}
