package faults

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// withRestedManager runs a test with a manager that has waited once, and has closed its subscription since. Its pooled
// connections work. Each new one takes as long as lookup says.
func withRestedManager(t *testing.T, test func(t *testing.T, b, other *harness.Bubble, lookup *atomic.Int64)) {
	withSlowDials(t, new(harness.Bubble), func(t *testing.T, b *harness.Bubble, lookup *atomic.Int64) {
		other := b.Another(t)
		holder := harness.Acquire(t, other.Manager, "key", time.Hour)
		waiter := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		require.NoError(t, holder.Unlock())
		harness.Serve(t, waiter)
		time.Sleep(30 * time.Second)
		require.Empty(t, b.Server.PubSubChannels(""))
		b.FillPools(t) // so that only subscriptions need new connections
		test(t, b, other, lookup)
	})
}

// withSlowDials runs a test in a bubble whose dials take as long as lookup says.
func withSlowDials(t *testing.T, b *harness.Bubble, test func(t *testing.T, b *harness.Bubble, lookup *atomic.Int64)) {
	lookup := new(atomic.Int64)
	b.Options = func(o *redis.Options) {
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			select {
			case <-time.After(time.Duration(lookup.Load())):
				return b.Dial(ctx, network, addr)
			case <-ctx.Done():
				return nil, &net.OpError{Op: "dial", Net: network, Err: ctx.Err()}
			}
		}
	}
	harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) { test(t, b, lookup) })
}

func TestRestedWaiterPaysForOneSlowDial(t *testing.T) {
	for _, dial := range []time.Duration{400 * time.Millisecond, 1500 * time.Millisecond, 4500 * time.Millisecond} {
		t.Run(dial.String(), func(t *testing.T) {
			withRestedManager(t, func(t *testing.T, b, other *harness.Bubble, lookup *atomic.Int64) {
				holder := harness.Acquire(t, other.Manager, "key", time.Hour)
				lookup.Store(int64(dial))
				waiter := b.Manager.Lock(ctx, "key", time.Hour)
				time.Sleep(dial + time.Millisecond)
				later := other.Manager.Lock(ctx, "key", time.Hour)
				time.Sleep(time.Millisecond)

				require.NoError(t, holder.Unlock())
				time.Sleep(time.Millisecond)
				require.NotZero(t, waiter.Token())
				harness.Serve(t, waiter)
				harness.Serve(t, later)
			})
		})
	}
}

// A dial that will never be answered looks like a slow one, and must not delay the next.
func TestRestedWaiterDoesNotWaitForALostDial(t *testing.T) {
	withRestedManager(t, func(t *testing.T, b, other *harness.Bubble, _ *atomic.Int64) {
		holder := harness.Acquire(t, other.Manager, "key", time.Hour)
		b.Hole.Store(true)
		waiter := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(50 * time.Millisecond)
		b.Hole.Store(false)
		time.Sleep(201 * time.Millisecond)
		require.Equal(t, 1, harness.Waiters(t, other.Client, "key"))
		require.NoError(t, holder.Unlock())
		harness.Serve(t, waiter)
	})
}

func TestRestedHolderListensAfterOneSlowDial(t *testing.T) {
	for _, dial := range []time.Duration{400 * time.Millisecond, 1200 * time.Millisecond, 4500 * time.Millisecond} {
		t.Run(dial.String(), func(t *testing.T) {
			withRestedManager(t, func(t *testing.T, b, _ *harness.Bubble, lookup *atomic.Int64) {
				lookup.Store(int64(dial))
				harness.Acquire(t, b.Manager, "key", time.Hour)
				time.Sleep(dial + 100*time.Millisecond)
				require.Len(t, b.Server.PubSubChannels("redislock:notice:*"), 1)
			})
		})
	}
}

// Jobs come so that the manager rests in between. Each one's dial is overdue twice, which is no outage.
func TestRestIsNoOutage(t *testing.T) {
	var log harness.LogBuffer
	bubble := &harness.Bubble{Own: []redislock.Option{redislock.WithLogger(log.Logger())}}
	withSlowDials(t, bubble, func(t *testing.T, b *harness.Bubble, lookup *atomic.Int64) {
		b.FillPools(t)
		lookup.Store(int64(1200 * time.Millisecond))
		for _, hold := range []time.Duration{2 * time.Second, time.Second / 2, 2 * time.Second, 2 * time.Second} {
			l := harness.Acquire(t, b.Manager, "key", time.Hour)
			time.Sleep(hold)
			require.NoError(t, l.Unlock())
			time.Sleep(25 * time.Second)
			require.Empty(t, b.Server.PubSubChannels(""))
		}
		require.NotContains(t, log.String(), "cannot subscribe")
	})
}
