package asynqlock

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

func TestTaskLeavesAGateWhenItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gates{byKey: make(map[string]*gate)}
		wait := func() (*redislock.Lock, error) { time.Sleep(time.Minute); return nil, nil }
		began := time.Now()
		go g.pass(t.Context(), "export", wait)
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := g.pass(ctx, "export", wait)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = g.pass(t.Context(), "export", wait)
		require.NoError(t, err)
		require.Equal(t, 2*time.Minute, time.Since(began), "the third task has waited behind the first")
		require.Empty(t, g.byKey, "the key is forgotten")
	})
}
