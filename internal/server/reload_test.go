package server

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/base"
)

// A slowCluster imitates a cluster client whose reloads take a minute.
type slowCluster struct {
	Cluster
	options redis.ClusterOptions
	reads   bool         // a reload does not end with its context
	reloads atomic.Int32 // other than by ReloadState
}

func (c *slowCluster) Options() *redis.ClusterOptions { return &c.options }
func (c *slowCluster) ReloadState(context.Context)    {}

func (c *slowCluster) ForEachMaster(ctx context.Context, _ func(context.Context, *redis.Client) error) error {
	c.reloads.Add(1)
	if c.reads {
		ctx = context.Background()
	}
	select {
	case <-ctx.Done():
	case <-time.After(time.Minute):
	}
	return nil
}

func TestReloadsAreGivenUpOnlyWhileAMasterHangs(t *testing.T) {
	askSentinels := func(context.Context) ([]redis.ClusterSlot, error) { return nil, nil }
	for name, c := range map[string]struct {
		cluster *slowCluster
		hangs   bool
		want    int32
	}{
		"all nodes refuse": {new(slowCluster), false, 1},
		"all have gone":    {new(slowCluster), true, 1 + maxOverdueReloads},
		"all are frozen":   {&slowCluster{reads: true}, true, 1},
		"short dials":      {&slowCluster{options: redis.ClusterOptions{DialTimeout: time.Second, DialerRetries: 1}}, true, 0},
		"Sentinel":         {&slowCluster{options: redis.ClusterOptions{ClusterSlots: askSentinels}}, true, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			defer time.Sleep(2 * time.Minute) // for the reads
			var b base.Base
			require.NoError(t, b.Init(nil))
			var r Reloader
			r.Init(&b, c.cluster)
			for range 60 {
				b.Mu.Lock()
				if c.hangs {
					r.MarkHanging()
				}
				r.Request()
				b.Mu.UnlockAndRun()
				time.Sleep(500 * time.Millisecond)
			}
			closed := time.Now()
			b.CancelQuit()
			b.Running.Wait()
			require.LessOrEqual(t, time.Since(closed), reloadGrace, name)
			require.Equal(t, c.want, c.cluster.reloads.Load(), name)
		})
	}
}
