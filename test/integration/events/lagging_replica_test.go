package events

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// withLaggingReplica runs a test whose manager waits for a replica. WAIT is imitated.
func withLaggingReplica(t *testing.T, lag time.Duration, test func(t *testing.T, b *harness.Bubble, other *redislock.LockManager)) {
	b := &harness.Bubble{Own: []redislock.Option{redislock.WithReplicas(1, 2*time.Second)}}
	harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
		b.AddHook(harness.ImitateWait(func() int64 {
			time.Sleep(lag)
			return 1
		}))
		b.Own = nil
		test(t, b, b.Another(t).Manager)
	})
}

// G17: the time spent in WAIT must not lengthen the wait for a pong.
func TestLaggingReplicaIsNoDistance(t *testing.T) {
	harness.SkipIfShort(t)
	for phase := time.Duration(0); phase < 2*time.Second; phase += 450 * time.Millisecond {
		withLaggingReplica(t, 900*time.Millisecond, func(t *testing.T, b *harness.Bubble, operator *redislock.LockManager) {
			for i := range 25 { // until each recent request has waited for the replica
				harness.Acquire(t, b.Manager, fmt.Sprint(i), time.Hour)
			}
			requireCutOffLeaderHearsOfBreak(t, b, operator, 2*time.Second+phase)
		})
	}
}

func TestLaggingReplicaIsNoCongestion(t *testing.T) {
	withLaggingReplica(t, 200*time.Millisecond, func(t *testing.T, b *harness.Bubble, other *redislock.LockManager) {
		for range 4 {
			require.NoError(t, harness.Acquire(t, b.Manager, "earlier", time.Minute).Unlock())
		}
		harness.Acquire(t, other, "key", time.Minute)
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := b.Manager.Acquire(brief, "key", time.Minute)
		var held *redislock.HeldError
		require.ErrorAs(t, err, &held)
		require.NotEmpty(t, held.Info.Holders[0].Owner, "only congestion leaves out the lookup")
	})
}
