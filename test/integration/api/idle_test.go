package api

import (
	"context"
	"log/slog"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// restsWithin is how long a manager may keep anything after its last use.
const restsWithin = 30 * time.Second

// waitOnce makes m wait for a key that other holds, and then hold it for long enough to listen for notices.
func waitOnce(t *testing.T, m, other *redislock.LockManager, opts ...redislock.LockOption) {
	held := harness.Acquire(t, other, "key", time.Hour)
	waiter := m.Lock(ctx, "key", time.Hour, opts...)
	time.Sleep(time.Second)
	require.NoError(t, held.Unlock())
	require.NoError(t, waiter.Wait().Err)
	time.Sleep(3 * time.Second)
	require.NoError(t, waiter.Unlock())
}

// Whatever a manager has done, it is garbage 30 s later, without Close. So no goroutine and no timer refers to it.
func TestIdleManagerIsGarbage(t *testing.T) {
	harness.SkipIfShort(t)
	type use func(t *testing.T, m, other *redislock.LockManager)
	waits := func(t *testing.T, m, other *redislock.LockManager) { waitOnce(t, m, other) }
	for name, c := range map[string]struct {
		opts []redislock.Option
		use  use
	}{
		"unused":   {use: func(*testing.T, *redislock.LockManager, *redislock.LockManager) {}},
		"waited":   {use: waits},
		"polled":   {[]redislock.Option{redislock.WithPolling(100 * time.Millisecond)}, waits},
		"slow":     {[]redislock.Option{redislock.WithSlowWait(time.Hour)}, waits},
		"observed": {[]redislock.Option{redislock.WithObserver(redislock.ObserverFunc(func(redislock.Event) {}))}, waits},
		"guarded": {[]redislock.Option{redislock.WithRestartGuard(time.Minute)}, func(t *testing.T, m, _ *redislock.LockManager) {
			_, _ = m.TryLock(ctx, "key", time.Second)
		}},
		"renewed": {use: func(t *testing.T, m, other *redislock.LockManager) {
			waitOnce(t, m, other, redislock.WithAutoRenew(redislock.UntilUnlock))
		}},
		"expired": {use: func(t *testing.T, m, _ *redislock.LockManager) {
			for i := range 100 { // so many that log records are omitted
				harness.Acquire(t, m, string(rune('0'+i)), time.Second)
			}
			time.Sleep(time.Second)
		}},
		"detached": {use: func(t *testing.T, m, other *redislock.LockManager) {
			held := harness.Acquire(t, other, "key", time.Hour)
			waiter := m.Lock(ctx, "key", time.Hour)
			time.Sleep(time.Second)
			require.NoError(t, held.Unlock())
			require.NoError(t, waiter.Wait().Err)
			require.NoError(t, waiter.Detach())
		}},
		"followed": {use: func(t *testing.T, m, _ *redislock.LockManager) {
			within, cancel := context.WithTimeout(ctx, 2*time.Minute)
			defer cancel()
			for _, err := range m.Leaders(within, "key") {
				require.NotErrorIs(t, err, redislock.ErrClosed)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				kept := func() weak.Pointer[slog.Logger] { // only the manager's state refers to its logger
					logger := slog.New(slog.DiscardHandler)
					m, err := redislock.NewLockManager(b.Client, append(c.opts, redislock.WithLogger(logger))...)
					require.NoError(t, err)
					c.use(t, m, b.Manager)
					return weak.Make(logger)
				}()
				synctest.Sleep(restsWithin - time.Second) // between two checks of the restart guard
				require.Empty(t, b.Server.PubSubChannels(""))
				runtime.GC()
				require.Nil(t, kept.Value())
			})
		})
	}
}

func TestIdleManagersLeakNoGoroutine(t *testing.T) {
	harness.SkipIfShort(t)
	ofTheServer := []goleak.Option{ // they serve the connections that stay in the client's pool
		goleak.IgnoreAnyFunction("github.com/alicebob/miniredis/v2/server.(*Server).servePeer"),
		goleak.IgnoreAnyFunction("github.com/alicebob/miniredis/v2/server.readArray"),
		goleak.IgnoreAnyFunction("github.com/redislock/redislock/test/integration/harness.newBubbleConn.func1"),
	}
	t.Run("one server", func(t *testing.T) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			m, err := redislock.NewLockManager(b.Client)
			require.NoError(t, err)
			before := append(ofTheServer, goleak.IgnoreCurrent())
			waitOnce(t, m, b.Manager)
			require.ErrorContains(t, goleak.Find(before...), "redislock/internal/pubsub")
			time.Sleep(restsWithin)
			goleak.VerifyNone(t, before...)
		})
	})
	t.Run("quorum", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			m, other := q.Process(), q.Process()
			before := append(ofTheServer, goleak.IgnoreCurrent())
			waitOnce(t, m.LockManager, other.LockManager)
			time.Sleep(restsWithin)
			goleak.VerifyNone(t, before...)
		})
	})
}

// A call may come at any moment of the change from busy to idle. The first waiter after it keeps its place, its holder is
// told of a break, and the observer misses nothing.
func TestManagerWorksAfterItHasRested(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var acquired atomic.Int64
		original, err := redislock.NewLockManager(b.Client, redislock.WithObserver(redislock.ObserverFunc(func(e redislock.Event) {
			if e.Kind == redislock.EventAcquired {
				acquired.Add(1)
			}
		})))
		require.NoError(t, err)
		m, rounds := *original, int64(0) // a copy works as well
		for pause := 9 * time.Second; pause <= restsWithin; pause += 500 * time.Millisecond {
			held := harness.Acquire(t, b.Manager, "key", time.Hour)
			first := m.Lock(ctx, "key", time.Hour)
			time.Sleep(10 * time.Millisecond)
			second := b.Manager.Lock(ctx, "key", time.Hour)
			time.Sleep(10 * time.Millisecond)
			began := time.Now()
			require.NoError(t, held.Unlock())
			require.NoError(t, first.Wait().Err)
			require.Less(t, time.Since(began), 10*time.Millisecond, "after %v", pause)

			time.Sleep(200 * time.Millisecond)
			info, err := b.Manager.Inspect(ctx, "key")
			require.NoError(t, err)
			require.NoError(t, b.Manager.Break(ctx, "key", info.Holders[0].ID))
			time.Sleep(10 * time.Millisecond)
			require.ErrorIs(t, first.Err(), redislock.ErrBroken, "after %v", pause)
			harness.Serve(t, second)
			rounds++
			time.Sleep(pause)
		}
		require.Equal(t, rounds, acquired.Load())
	})
}

// A manager that is called every few seconds keeps its subscriptions.
func TestManagerInUseDoesNotRest(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := harness.NewManager(t, b.Client)
		waitOnce(t, m, b.Manager)
		time.Sleep(time.Second)
		for range 10 {
			require.NoError(t, harness.Acquire(t, m, "other", time.Minute).Unlock())
			time.Sleep(9 * time.Second)
			require.Len(t, b.Server.PubSubChannels("redislock:grant:*"), 1)
		}
		require.NoError(t, m.Close())
	})
}

// tokens stands for the provider of an identity service.
type tokens struct{}

func (tokens) Subscribe(auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	return auth.NewBasicCredentials("", ""), func() error { return nil }, nil
}

// A client that signs in with tokens keeps nothing of a closed subscription, so its manager rests like any other.
func TestManagerWithTokensEndsItsSubscriptions(t *testing.T) {
	harness.SkipIfShort(t)
	check := func(t *testing.T, m, other *redislock.LockManager, client *redis.Client) {
		var opened []uint32
		for range 4 {
			waitOnce(t, m, other)
			time.Sleep(2 * restsWithin)
			opened = append(opened, client.PoolStats().PubSubStats.Created)
		}
		require.Greater(t, opened[3], opened[0], "subscriptions after each round: %v", opened)

		l := harness.Acquire(t, m, "key", time.Hour)
		time.Sleep(time.Second)
		info, err := other.Inspect(ctx, "key")
		require.NoError(t, err)
		require.NoError(t, other.Break(ctx, "key", info.Holders[0].ID))
		synctest.Wait()
		require.ErrorIs(t, l.Err(), redislock.ErrBroken)
	}
	withTokens := func(o *redis.Options) { o.StreamingCredentialsProvider = tokens{} }
	for name, wrapped := range map[string]bool{"one server": false, "a wrapped client": true} {
		t.Run(name, func(t *testing.T) {
			harness.InBubbleOf(t, &harness.Bubble{Options: withTokens, Wrapped: wrapped}, func(t *testing.T, b *harness.Bubble) {
				check(t, b.Manager, b.Another(t).Manager, b.Client)
			})
		})
	}
	t.Run("quorum", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			other := q.Process()
			var clients []redis.UniversalClient
			for i, w := range other.Ways {
				options := w.ClientOptions(i)
				withTokens(options)
				clients = append(clients, redis.NewClient(options))
				defer clients[i].Close()
			}
			m, err := redislock.NewQuorumManager(clients)
			require.NoError(t, err)
			defer m.Close()
			check(t, m, other.LockManager, clients[0].(*redis.Client))
		})
	})
}
