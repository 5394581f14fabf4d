package integration

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// These tests are about how long calls take when no connection can be made.

// Nobody is there: a call to a Redis that was never heard from fails soon, and who
// waits for nobody in particular does not take long either.
func TestFirstCallsFailSoonWhereConnectionsAreRefused(t *testing.T) {
	onKindsOfClients(t, func(t *testing.T, b *bubble) {
		b.refused.Store(true)
		takes(t, 2*time.Second, func() {
			err := b.manager.Lock(ctx, "key", time.Hour).Wait().Err
			require.ErrorContains(t, err, "connection refused")
		})
		takes(t, 2*time.Second, func() {
			_, err := b.manager.TryLock(ctx, "key", time.Hour)
			require.ErrorContains(t, err, "connection refused")
		})
		takes(t, 2*time.Second, func() { _ = b.manager.Close() })
		b.refused.Store(false)
	})
}

// Likewise of a quorum, whether all nodes refuse connections or so many that no majority
// is left.
func TestFirstCallsToAQuorumFailSoonWhereConnectionsAreRefused(t *testing.T) {
	for _, refusing := range []int{2, 3} {
		t.Run(fmt.Sprint(refusing, " of 3"), func(t *testing.T) {
			onKindsOfClients(t, func(t *testing.T, b *bubble) {
				b.refused.Store(true)
				well := &bubble{server: b.server}
				var clients []redis.UniversalClient
				for node := range 3 {
					o := b.clientOptions(node)
					if node >= refusing {
						o.Dialer = well.dial
					}
					client := redis.NewClient(o)
					defer client.Close()
					clients = append(clients, b.asWrapped(client))
				}
				m, err := redislock.NewQuorumManager(clients)
				require.NoError(t, err)
				defer m.Close() // also after a failure, as goroutines that are left are a panic
				for range 2 {
					takes(t, 2*time.Second, func() {
						err := m.Lock(ctx, "key", time.Hour).Wait().Err
						require.ErrorContains(t, err, "no majority")
						require.ErrorContains(t, err, "connection refused")
					})
					takes(t, 2*time.Second, func() {
						_, err := m.TryLock(ctx, "key", time.Hour)
						require.ErrorContains(t, err, "no majority")
					})
				}
				takes(t, 2*time.Second, func() { _ = m.Close() })
			})
		})
	}
}

// And of one that was heard from, and may come back, a little later.
func TestCallsFailInTimeWhereRedisHasGone(t *testing.T) {
	onKindsOfClients(t, func(t *testing.T, b *bubble) {
		l := acquire(t, b.manager, "held", time.Hour)
		b.refused.Store(true)
		b.cut()
		takes(t, 5*time.Second, func() { require.Error(t, b.manager.Lock(ctx, "key", time.Hour).Wait().Err) })
		takes(t, 5*time.Second, func() {
			_, err := b.manager.TryLock(ctx, "key", time.Hour)
			require.Error(t, err)
		})
		takes(t, 10*time.Second, func() { require.Error(t, l.Extend(ctx, time.Hour)) })
		takes(t, 10*time.Second, func() { require.Error(t, l.Unlock()) })
		takes(t, 2*time.Second, func() { _ = b.manager.Close() })
		b.refused.Store(false)
	})
}

// Whoever dials gets no answer, not even that there is nobody.
func TestCallsReturnInTimeWhereDialsAreNotAnswered(t *testing.T) {
	onKindsOfClients(t, func(t *testing.T, b *bubble) {
		b.hole.Store(true)
		takes(t, 5*time.Second, func() {
			_, err := b.manager.TryLock(ctx, "key", time.Hour)
			require.Error(t, err)
		})
		takes(t, 100*time.Millisecond, func() {
			within, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			require.ErrorIs(t, b.manager.Lock(within, "key", time.Hour).Wait().Err, context.DeadlineExceeded)
		})
		takes(t, 2*time.Second, func() { _ = b.manager.Close() })
		b.hole.Store(false)
	})
}
