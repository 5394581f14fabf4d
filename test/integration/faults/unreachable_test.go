package faults

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// These tests are about how long calls take when no connection can be made.

// Nobody is there: a call to a Redis that was never heard from fails soon, and who
// waits for nobody in particular does not take long either.
func TestFirstCallsFailSoonWhereConnectionsAreRefused(t *testing.T) {
	harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
		b.Refused.Store(true)
		harness.RequireTakesAtMost(t, 2*time.Second, func() {
			err := b.Manager.Lock(ctx, "key", time.Hour).Wait().Err
			require.ErrorContains(t, err, "connection refused")
		})
		harness.RequireTakesAtMost(t, 2*time.Second, func() {
			_, err := b.Manager.TryLock(ctx, "key", time.Hour)
			require.ErrorContains(t, err, "connection refused")
		})
		harness.RequireTakesAtMost(t, 2*time.Second, func() { _ = b.Manager.Close() })
		b.Refused.Store(false)
	})
}

// Likewise of a quorum, whether all nodes refuse connections or so many that no majority
// is left.
func TestFirstCallsToAQuorumFailSoonWhereConnectionsAreRefused(t *testing.T) {
	harness.SkipIfShort(t)
	for _, refusing := range []int{2, 3} {
		t.Run(fmt.Sprint(refusing, " of 3"), func(t *testing.T) {
			harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
				b.Refused.Store(true)
				well := &harness.Bubble{Server: b.Server}
				var clients []redis.UniversalClient
				for node := range 3 {
					o := b.ClientOptions(node)
					if node >= refusing {
						o.Dialer = well.Dial
					}
					client := redis.NewClient(o)
					defer client.Close()
					clients = append(clients, b.AsWrapped(client))
				}
				m, err := redislock.NewQuorumManager(clients)
				require.NoError(t, err)
				defer m.Close() // also after a failure, as goroutines that are left are a panic
				for range 2 {
					harness.RequireTakesAtMost(t, 2*time.Second, func() {
						err := m.Lock(ctx, "key", time.Hour).Wait().Err
						require.ErrorContains(t, err, "no majority")
						require.ErrorContains(t, err, "connection refused")
					})
					harness.RequireTakesAtMost(t, 2*time.Second, func() {
						_, err := m.TryLock(ctx, "key", time.Hour)
						require.ErrorContains(t, err, "no majority")
					})
				}
				harness.RequireTakesAtMost(t, 2*time.Second, func() { _ = m.Close() })
			})
		})
	}
}

// And of one that was heard from, and may come back, a little later.
func TestCallsFailInTimeWhenRedisIsDown(t *testing.T) {
	harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "held", time.Hour)
		b.Refused.Store(true)
		b.Cut()
		harness.RequireTakesAtMost(t, 5*time.Second, func() { require.Error(t, b.Manager.Lock(ctx, "key", time.Hour).Wait().Err) })
		harness.RequireTakesAtMost(t, 5*time.Second, func() {
			_, err := b.Manager.TryLock(ctx, "key", time.Hour)
			require.Error(t, err)
		})
		harness.RequireTakesAtMost(t, 10*time.Second, func() { require.Error(t, l.Extend(ctx, time.Hour)) })
		harness.RequireTakesAtMost(t, 10*time.Second, func() { require.Error(t, l.Unlock()) })
		harness.RequireTakesAtMost(t, 2*time.Second, func() { _ = b.Manager.Close() })
		b.Refused.Store(false)
	})
}

// Whoever dials gets no answer, not even that there is nobody.
func TestCallsReturnInTimeWhereDialsAreNotAnswered(t *testing.T) {
	harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
		b.Hole.Store(true)
		harness.RequireTakesAtMost(t, 5*time.Second, func() {
			_, err := b.Manager.TryLock(ctx, "key", time.Hour)
			require.Error(t, err)
		})
		harness.RequireTakesAtMost(t, 100*time.Millisecond, func() {
			within, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			require.ErrorIs(t, b.Manager.Lock(within, "key", time.Hour).Wait().Err, context.DeadlineExceeded)
		})
		harness.RequireTakesAtMost(t, 2*time.Second, func() { _ = b.Manager.Close() })
		b.Hole.Store(false)
	})
}
