package goredis

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

func TestVersionsAreComparedAsNumbers(t *testing.T) {
	for version, want := range map[string]int{"9.7.3": 7, "9.24.0-beta.1": 24, "9.100.0": 100} {
		require.Equal(t, want, minorOf(version), version)
	}
	require.GreaterOrEqual(t, minor, 19)
}

func TestSharesReloads(t *testing.T) {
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
		require.Positive(t, reloads.Load())
		require.Equal(t, SharesReloads(), reloads.Load() == 1)
	})
}
