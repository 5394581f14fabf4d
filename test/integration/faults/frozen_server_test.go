package faults

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// How long calls take, whatever the client's time-outs are: G13.

// Redis stands still. Contexts that have no end do not make a call endless.
func TestCallsReturnInTimeWhileRedisHangs(t *testing.T) {
	harness.SkipIfShort(t)
	harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		long, short := harness.Acquire(t, m, "long", time.Hour), harness.Acquire(t, m, "short", 2*time.Second)
		for range 10 { // whatever was begun before may be in the way
			m.Lock(ctx, "nobody waits", time.Hour)
		}
		b.Frozen.Store(true)

		harness.RequireTakesAtMost(t, 5*time.Second, func() {
			_, err := m.TryLock(ctx, "key", time.Hour)
			require.ErrorContains(t, err, "no answer from Redis within 5s")
			require.NotErrorIs(t, err, redislock.ErrNotAcquired)
		})
		harness.RequireTakesAtMost(t, time.Second, func() {
			_, err := m.TryLock(ctx, "key", time.Second)
			require.ErrorContains(t, err, "no answer from Redis within 1s")
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
		})
		harness.RequireTakesAtMost(t, 100*time.Millisecond, func() {
			within, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			require.ErrorIs(t, m.Lock(within, "key", time.Hour).Wait().Err, context.DeadlineExceeded)
		})
		harness.RequireTakesAtMost(t, 100*time.Millisecond, func() {
			within, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			require.ErrorIs(t, long.Extend(within, time.Hour), context.DeadlineExceeded)
		})
		harness.RequireTakesAtMost(t, 10*time.Second, func() {
			require.ErrorContains(t, long.Extend(ctx, time.Hour), "no answer from Redis within 10s")
			require.NoError(t, long.Err())
		})
		harness.RequireTakesAtMost(t, 0, func() { require.ErrorIs(t, short.Unlock(), redislock.ErrLost) })
		harness.RequireTakesAtMost(t, 10*time.Second, func() {
			require.ErrorContains(t, long.Unlock(), "no answer from Redis within 10s, the manager keeps trying until the lease ends")
		})
		harness.RequireTakesAtMost(t, 2*time.Second, func() { require.Error(t, m.Close()) })
		harness.RequireTakesAtMost(t, 0, func() { require.NoError(t, m.Close()) })
	})
}

// So it is with all other calls that do not wait their turn.
func TestOtherCallsReturnInTimeWhileRedisHangs(t *testing.T) {
	harness.SkipIfShort(t)
	harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		read := func(key string, ttl time.Duration) *redislock.Lock {
			l, err := m.TryRLock(ctx, key, ttl)
			require.NoError(t, err)
			return l
		}
		writer, shortWriter := harness.Acquire(t, m, "writer", time.Hour), harness.Acquire(t, m, "short writer", 2*time.Second)
		reader, shortReader := read("reader", time.Hour), read("short reader", 2*time.Second)
		detached := harness.Acquire(t, m, "detached", time.Hour)
		handle := detached.Handle()
		require.NoError(t, detached.Detach())
		several := m.LockAll(ctx, []string{"one", "two"}, time.Hour)
		require.NoError(t, several.Wait().Err)
		permits := m.Semaphore("permits", 5)
		b.Frozen.Store(true)

		var calls sync.WaitGroup
		fails := func(name string, most time.Duration, call func() error) {
			calls.Go(func() {
				began := time.Now()
				assert.Error(t, call(), name)
				assert.LessOrEqual(t, time.Since(began), most, name)
			})
		}
		second := func(_ any, err error) error { return err }
		fails("Downgrade", 10*time.Second, func() error { return writer.Downgrade(ctx) })
		fails("Downgrade, short lease", 2*time.Second, func() error { return shortWriter.Downgrade(ctx) })
		fails("TryUpgrade", 10*time.Second, func() error { return reader.TryUpgrade(ctx) })
		fails("TryUpgrade, short lease", 2*time.Second, func() error { return shortReader.TryUpgrade(ctx) })
		fails("Extend of several keys", 10*time.Second, func() error { return several.Extend(ctx, time.Hour) })
		fails("SetLimit", 10*time.Second, func() error { return permits.SetLimit(ctx, 3) })
		fails("TryAcquire", 5*time.Second, func() error { return second(permits.TryAcquire(ctx, 1, time.Hour)) })
		fails("TryRLock", 5*time.Second, func() error { return second(m.TryRLock(ctx, "key", time.Hour)) })
		fails("Resume", 5*time.Second, func() error { return second(m.Resume(ctx, handle, time.Hour)) })
		fails("Inspect", 5*time.Second, func() error { return second(m.Inspect(ctx, "key")) })
		fails("Leader", 5*time.Second, func() error { return second(m.Leader(ctx, "key")) })
		fails("Break", 10*time.Second, func() error { return m.Break(ctx, "key", "0123456789ab") })
		fails("Locks", 10*time.Second, func() error {
			for _, err := range m.Locks(ctx, "*") {
				return err
			}
			return nil
		})
		time.Sleep(time.Minute)
		_ = m.Close()
		calls.Wait()
	})
}

// What Unlock and Extend wait for ends with the lease.
func TestCallsReturnAtLeaseExpiryWhileRedisHangs(t *testing.T) {
	harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		unlocked, extended := harness.Acquire(t, m, "unlocked", 3*time.Second), harness.Acquire(t, m, "extended", 3*time.Second)
		b.Frozen.Store(true)
		harness.RequireTakesAtMost(t, 3*time.Second, func() {
			err := unlocked.Unlock()
			require.ErrorContains(t, err, "no answer from Redis within 3s")
			require.ErrorIs(t, err, context.DeadlineExceeded)
		})
		extended2 := acquireNow(t, b, "extended2")
		harness.RequireTakesAtMost(t, 3*time.Second, func() { require.ErrorIs(t, extended2.Extend(ctx, time.Hour), redislock.ErrLost) })
		require.ErrorIs(t, extended.Extend(ctx, time.Hour), redislock.ErrLost)
		_ = m.Close()
	})
}

// After Close, a caller has to send its release itself. It still waits no longer for Redis than it would otherwise.
func TestUnlockIsBoundedDuringAndAfterClose(t *testing.T) {
	harness.SkipIfShort(t)
	for name, afterwards := range map[string]bool{"amid": false, "after": true} {
		t.Run(name, func(t *testing.T) {
			harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
				m := b.Manager
				lost, held, long := harness.Acquire(t, m, "lost", time.Second), harness.Acquire(t, m, "held", time.Hour), harness.Acquire(t, m, "long", time.Hour)
				time.Sleep(time.Second)
				short := harness.Acquire(t, m, "short", 5*time.Second)
				b.Frozen.Store(true)
				if afterwards {
					_ = m.Close()
				} else {
					go func() { _ = m.Close() }()
					time.Sleep(500 * time.Millisecond)
				}
				within := func() context.Context {
					within, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
					t.Cleanup(cancel)
					return within
				}
				harness.RequireTakesAtMost(t, 100*time.Millisecond, func() { require.ErrorIs(t, held.Release(within()), context.DeadlineExceeded) })
				harness.RequireTakesAtMost(t, 100*time.Millisecond, func() { require.ErrorIs(t, lost.Release(within()), redislock.ErrLost) })
				harness.RequireTakesAtMost(t, 5*time.Second, func() { require.Error(t, short.Unlock()) })
				harness.RequireTakesAtMost(t, 10*time.Second, func() { require.Error(t, long.Unlock()) })
			})
		})
	}
}

// What Close cuts off, while Redis stands still, has failed for that, and not because a
// context of the caller's has ended.
func TestCallsInterruptedByCloseReportIt(t *testing.T) {
	harness.InBubbleOf(t, &harness.Bubble{Options: func(o *redis.Options) { o.ReadTimeout = 3 * time.Second }}, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		held := harness.Acquire(t, m, "held", time.Hour)
		b.Frozen.Store(true)
		answers := make(chan error, 2)
		go func() { answers <- held.Extend(ctx, 2*time.Hour) }()
		go func() {
			_, err := m.TryLock(ctx, "key", time.Hour)
			answers <- err
		}()
		time.Sleep(time.Second)
		require.Error(t, m.Close())
		for range 2 {
			err := <-answers
			require.Error(t, err)
			require.NotErrorIs(t, err, context.Canceled)
		}
	})
}

// Nor does it take long to be told that keyspace events cannot be had.
func TestRequiredKeyspaceEventsWhileRedisHangs(t *testing.T) {
	harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
		b.Frozen.Store(true)
		required := redislock.WithKeyspaceEvents(redislock.KeyspaceRequired)
		var clients []redis.UniversalClient
		for node := range 3 {
			client := redis.NewClient(b.ClientOptions(node))
			defer client.Close()
			clients = append(clients, b.AsWrapped(client))
		}
		o := b.ClientOptions(0)
		cluster := redis.NewClusterClient(&redis.ClusterOptions{
			Addrs: []string{"127.0.0.1:1", "127.0.0.1:2"}, Dialer: o.Dialer, MaintNotificationsConfig: o.MaintNotificationsConfig,
			ReadTimeout: o.ReadTimeout, WriteTimeout: o.WriteTimeout, MaxRetries: o.MaxRetries, PoolSize: o.PoolSize,
		})
		defer cluster.Close()
		harness.RequireTakesAtMost(t, 5*time.Second, func() {
			_, err := redislock.NewLockManager(clients[0], required)
			require.Error(t, err)
		})
		harness.RequireTakesAtMost(t, 5*time.Second, func() {
			_, err := redislock.NewQuorumManager(clients, required)
			require.ErrorContains(t, err, "keyspace events on 0 of 3 nodes")
		})
		harness.RequireTakesAtMost(t, 5*time.Second, func() {
			_, err := redislock.NewLockManager(cluster, required)
			require.Error(t, err)
		})
	})
}

// acquireNow acquires a lock of 3 s before Redis stands still once more.
func acquireNow(t *testing.T, b *harness.Bubble, key string) *redislock.Lock {
	t.Helper()
	b.Frozen.Store(false)
	l := b.Manager.Lock(ctx, key, 3*time.Second)
	require.NoError(t, l.Wait().Err)
	b.Frozen.Store(true)
	return l
}

// The way takes long: nothing is taken for silent that is not, not even the first time.
func TestNothingIsSentTwiceOnAHighLatencyLink(t *testing.T) {
	for _, way := range []time.Duration{250 * time.Millisecond, 800 * time.Millisecond} {
		t.Run(way.String(), func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				other := b.Another(t)
				b.Delay.Store(int64(way))
				var claims, extensions, releases atomic.Int32
				b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
					err := next(ctx, cmds)
					for _, cmd := range cmds {
						switch {
						case cmd.Name() == "set" && cmd.Args()[3] == "nx", harness.IsAcquire(cmd):
							claims.Add(1)
						case harness.IsScript(cmd, "extend.lua"):
							extensions.Add(1)
						case harness.IsRelease(cmd):
							releases.Add(1)
						}
					}
					return err
				}))
				l := harness.Acquire(t, b.Manager, "renewed", 30*time.Second, redislock.WithAutoRenew(time.Hour))
				time.Sleep(55 * time.Second)
				require.NoError(t, l.Unlock())
				for i := range 3 {
					require.NoError(t, harness.Acquire(t, b.Manager, fmt.Sprint("key", i), time.Minute).Unlock())
				}
				require.EqualValues(t, 4, claims.Load(), "claims")
				require.EqualValues(t, 5, extensions.Load(), "renewals")
				require.EqualValues(t, 4, releases.Load(), "releases")

				holder := harness.Acquire(t, other.Manager, "taken", time.Hour)
				waiter := b.Manager.Lock(ctx, "taken", time.Hour)
				time.Sleep(12 * way) // to find it taken, to connect, to subscribe, and to join
				require.Equal(t, 1, harness.Waiters(t, other.Client, "taken"))
				require.NoError(t, holder.Unlock())
				synctest.Wait()
				require.NotZero(t, waiter.Token(), "the subscription is not up")
				require.NoError(t, waiter.Unlock())
			})
		})
	}
}

// A TTL that is shorter than the way there cannot be held, and the error says why.
func TestErrorSaysThatRTTExceedsTheTTL(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		b.Delay.Store(int64(60 * time.Millisecond))
		harness.Acquire(t, b.Manager, "warm", time.Minute) // the time that this takes to connect does not count
		_, err := b.Manager.TryLock(ctx, "key", 50*time.Millisecond)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.ErrorContains(t, err, "a round trip to Redis takes 60ms, and the TTL is 50ms")
		err = b.Manager.Lock(ctx, "key", 50*time.Millisecond).Wait().Err
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.ErrorContains(t, err, "a round trip to Redis takes 60ms, and the TTL is 50ms")
	})
}

// lateTimer is a context whose timer fires a moment after its deadline, as any may on a busy machine.
type lateTimer struct{ context.Context }

func (c lateTimer) Deadline() (time.Time, bool) {
	deadline, ok := c.Context.Deadline()
	return deadline.Add(-time.Millisecond), ok
}

// A client with ContextTimeoutEnabled sets the context's deadline on its connection. If that passes first, a call still
// fails with the error of its context, and not with the connection's.
func TestConnectionTimeoutJustBeforeTheContextDeadline(t *testing.T) {
	type manager = redislock.LockManager
	for name, call := range map[string]func(context.Context, *manager, *redislock.Lock) error{
		"Lock": func(ctx context.Context, m *manager, _ *redislock.Lock) error {
			return m.Lock(ctx, "key", time.Hour).Wait().Err
		},
		"Extend":    func(ctx context.Context, _ *manager, held *redislock.Lock) error { return held.Extend(ctx, time.Hour) },
		"Downgrade": func(ctx context.Context, _ *manager, held *redislock.Lock) error { return held.Downgrade(ctx) },
		"SetLimit": func(ctx context.Context, m *manager, _ *redislock.Lock) error {
			return m.Semaphore("permits", 5).SetLimit(ctx, 3)
		},
		"Inspect": func(ctx context.Context, m *manager, _ *redislock.Lock) error {
			_, err := m.Inspect(ctx, "key")
			return err
		},
		"Leader": func(ctx context.Context, m *manager, _ *redislock.Lock) error {
			_, err := m.Leader(ctx, "key")
			return err
		},
		"Locks": func(ctx context.Context, m *manager, _ *redislock.Lock) (err error) {
			for _, err = range m.Locks(ctx, "*") {
			}
			return err
		},
	} {
		// The client does not retry, or its pause would outlast the timer.
		options := func(o *redis.Options) { o.ContextTimeoutEnabled, o.MaxRetries = true, -1 }
		t.Run(name, func(t *testing.T) {
			harness.InBubbleOf(t, &harness.Bubble{Options: options}, func(t *testing.T, b *harness.Bubble) {
				held := harness.Acquire(t, b.Manager, "held", time.Hour)
				require.NoError(t, b.Client.Ping(ctx).Err()) // so that there is a connection for single commands
				b.Frozen.Store(true)
				within, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
				defer cancel()
				require.ErrorIs(t, call(lateTimer{within}, b.Manager, held), context.DeadlineExceeded)
				_ = b.Manager.Close() // it gets no answer either
			})
		})
	}
}
