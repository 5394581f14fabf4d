package goredis

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// The Reloader of package server relies on this: it cancels an overdue reload, which would hold up the next.
func TestCallersShareOneReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reloads atomic.Int32
		client := redis.NewClusterClient(&redis.ClusterOptions{ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
			reloads.Add(1)
			<-t.Context().Done()
			return nil, t.Context().Err()
		}})
		t.Cleanup(func() { _ = client.Close() })
		for range 2 {
			go func() { _ = client.ForEachMaster(t.Context(), nil) }()
		}
		synctest.Wait()
		require.EqualValues(t, 1, reloads.Load())
	})
}
