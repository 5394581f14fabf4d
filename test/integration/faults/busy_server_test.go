package faults

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// A serverThread imitates a Redis of limited capacity: it serves all connections' packets one after another.
type serverThread struct {
	mu     sync.Mutex
	freeAt time.Time
}

// occupy queues some work, and returns how long it is until that is done.
func (s *serverThread) occupy(work time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	wait := max(0, time.Until(s.freeAt)) + work
	s.freeAt = time.Now().Add(wait)
	return wait
}

// A delayedConn delivers each packet after the time that delay returns for it.
type delayedConn struct {
	net.Conn
	delay func(packet []byte) time.Duration
}

func (c delayedConn) Write(p []byte) (int, error) {
	packet := bytes.Clone(p)
	time.AfterFunc(c.delay(packet), func() { _, _ = c.Conn.Write(packet) })
	return len(p), nil
}

// withDelay delays the packets of a client's connections, which are numbered from 1. Handshakes take no time, as a
// subscription makes its own under a mutex, which would stop fake time.
func withDelay(delay func(conn int32, packet []byte) time.Duration) func(*redis.Options) {
	return func(o *redis.Options) {
		var dials atomic.Int32
		dial := o.Dialer
		o.DisableIdentity = true
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			number := dials.Add(1)
			return delayedConn{conn, func(packet []byte) time.Duration {
				if wait := delay(number, packet); !bytes.Contains(packet, []byte("hello")) {
					return wait
				}
				return 0
			}}, nil
		}
	}
}

func doWithin(m *redislock.LockManager, key string, timeout time.Duration) error {
	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return m.Do(bounded, key, 10*time.Second, func(context.Context) error { return nil })
}

// Ten managers use half of the server's capacity, and then it stands still for 2 s.
func TestStallEndsWhenRedisIsBack(t *testing.T) {
	harness.SkipIfShort(t)
	t.Run("free keys", func(t *testing.T) { testStallEnds(t, func(phase string, i int) string { return fmt.Sprint(phase, i) }) })
	t.Run("shared keys", func(t *testing.T) {
		testStallEnds(t, func(_ string, i int) string { return fmt.Sprint("account", i%7) })
	})
}

func testStallEnds(t *testing.T, key func(phase string, i int) string) {
	const managers, perSecond, perCommand = 10, 15, 2500 * time.Microsecond
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var thread serverThread
		var held []*redislock.Lock
		for i := range managers {
			other := &harness.Bubble{Server: b.Server, Options: withDelay(func(_ int32, packet []byte) time.Duration {
				return thread.occupy(time.Duration(5+bytes.Count(packet, []byte("\r\n*"))) * perCommand)
			})}
			other.Begin(t)
			b.Others = append(b.Others, other)
			held = append(held, harness.Acquire(t, other.Manager, fmt.Sprint("held", i), 10*time.Second, redislock.WithAutoRenew(time.Hour)))
		}
		var calls sync.WaitGroup
		var failed atomic.Int32
		load := func(name string, seconds int) {
			for i := range seconds * perSecond {
				calls.Go(func() {
					if doWithin(b.Others[i%managers].Manager, key(name, i), 3*time.Second) != nil && name == "after" {
						failed.Add(1)
					}
				})
				time.Sleep(time.Second / perSecond)
			}
		}
		load("before", 3)
		thread.occupy(2 * time.Second)
		load("recovery", 12)
		load("after", 5)
		calls.Wait()
		require.Zero(t, failed.Load())
		for _, l := range held {
			require.NoError(t, l.Unlock())
		}
	})
}

func TestShortLeaseSurvivesSilenceAfterASlowReply(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := harness.Acquire(t, b.Manager, "other", time.Minute)
		b.FillPools(t)
		l := harness.Acquire(t, b.Manager, "key", 3*time.Second, redislock.WithAutoRenew(time.Hour))
		b.Delay.Store(int64(700 * time.Millisecond))
		require.NoError(t, other.Extend(ctx, time.Minute))
		b.Delay.Store(0)
		b.Silence()
		time.Sleep(10 * time.Second)
		require.NoError(t, l.Unlock())
		require.NoError(t, other.Unlock())
	})
}

func TestSlowConnectionIsNoBusyServer(t *testing.T) {
	var congested atomic.Int32 // the connection that took the first lock
	slow := &harness.Bubble{Options: withDelay(func(conn int32, packet []byte) time.Duration {
		if bytes.Contains(packet, []byte("order")) && (congested.CompareAndSwap(0, conn) || congested.Load() == conn) {
			return 1200 * time.Millisecond
		}
		return 0
	})}
	harness.InBubbleOf(t, slow, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, doWithin(b.Manager, "first", time.Second))
		for i := range 10 {
			require.NoError(t, doWithin(b.Manager, fmt.Sprint("order", i), time.Second))
			time.Sleep(1500 * time.Millisecond)
		}
	})
}

// The hook counts timeouts in a row, as a circuit breaker does.
func TestHooksSeeAnOutageButNoShortStall(t *testing.T) {
	const tolerated = 5
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, doWithin(b.Manager, "first", time.Second))
		b.FillPools(t)
		var inARow atomic.Int32
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			err := next(ctx, cmds)
			if os.IsTimeout(err) || os.IsTimeout(cmds[0].Err()) {
				inARow.Add(1)
			} else {
				inARow.Store(0)
			}
			return err
		}))
		b.Frozen.Store(true)
		l := b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(2 * time.Second)
		require.LessOrEqual(t, inARow.Load(), int32(2), "a scout and a copy may want the last idle connection")
		time.Sleep(6 * time.Second)
		require.Greater(t, inARow.Load(), int32(tolerated))
		b.Frozen.Store(false)
		require.NoError(t, l.Wait().Err)
		require.NoError(t, l.Unlock())
	})
}

// Every bubble's client has a hook. It must not keep scouts from being given up, as a Limiter does.
func TestHookedClientPassesMoreSilentConnectionsThanItsBudget(t *testing.T) {
	pool := &harness.Bubble{Options: func(o *redis.Options) { o.PoolSize = 30 }}
	harness.InBubbleOf(t, pool, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, doWithin(b.Manager, "first", time.Second))
		b.FillPools(t)
		b.FillMainPool(t, 30)
		b.Silence()
		require.NoError(t, doWithin(b.Manager, "key", 2900*time.Millisecond))
	})
}

func TestStallLeavesTheApplicationItsConnections(t *testing.T) {
	pool := &harness.Bubble{Options: func(o *redis.Options) { o.PoolSize = 80 }}
	harness.InBubbleOf(t, pool, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, doWithin(b.Manager, "first", time.Second))
		b.FillMainPool(t, 40)
		b.Frozen.Store(true)
		l := b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(2 * time.Second)
		require.GreaterOrEqual(t, b.Client.PoolStats().TotalConns, uint32(38))
		b.Frozen.Store(false)
		require.NoError(t, l.Wait().Err)
		require.NoError(t, l.Unlock())
	})
}
