package faults

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// The network delivers an acquire long after the client has given up its connection. No reply shows what it has done.

func afterTheTimeout() harness.Fate {
	return harness.Fate{Timeout: 3 * time.Second, Before: 20 * time.Second}
}

func TestAcquireThatArrivesAfterItsTimeoutIsUndone(t *testing.T) {
	for name, call := range map[string]func(*testing.T, *redislock.LockManager){
		"served": func(t *testing.T, m *redislock.LockManager) {
			require.NoError(t, harness.Acquire(t, m, "key", time.Hour).Unlock())
		},
		"cancelled": func(t *testing.T, m *redislock.LockManager) {
			short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			require.ErrorIs(t, m.Lock(short, "key", time.Hour).Wait().Err, context.DeadlineExceeded)
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				w, fate := harness.NewWire(b), afterTheTimeout()
				require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
				w.Next.Store(&fate)
				call(t, b.Manager)
				time.Sleep(fate.Before + time.Second)
				require.True(t, b.Server.Exists("key"), "the request has not arrived")

				start := time.Now()
				next := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
				require.Less(t, time.Since(start), fate.Before)
				time.Sleep(2 * time.Minute)
				require.NoError(t, next.Unlock(), "a later follow-up has released another holder")
			})
		})
	}
}

func TestFollowUpsSpareALockThatIsStillInUse(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		w := harness.NewWire(b)
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		acquire := func(key string, opts ...redislock.LockOption) *redislock.Lock {
			fate := afterTheTimeout()
			w.Next.Store(&fate)
			return harness.Acquire(t, b.Manager, key, time.Hour, opts...)
		}
		held := acquire("held")
		require.NoError(t, acquire("detached").Detach())
		require.NoError(t, acquire("chosen", redislock.WithValue("mine")).Unlock())
		sameValue := harness.Acquire(t, b.Another(t).Manager, "chosen", time.Hour, redislock.WithValue("mine"))

		time.Sleep(2 * time.Minute)
		require.True(t, b.Server.Exists("detached"))
		require.NoError(t, held.Unlock())
		require.NoError(t, sameValue.Unlock())
	})
}

func TestVotesThatArriveAfterTheirTimeoutAreUndone(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p, fate := q.Process(), afterTheTimeout()
		require.NoError(t, harness.Acquire(t, p.LockManager, "warm", time.Minute).Unlock())
		time.Sleep(time.Second)
		for _, way := range p.Ways {
			way.Meets("vote.lua", fate)
		}
		held := harness.Acquire(t, p.LockManager, "key", time.Hour)
		time.Sleep(10 * time.Second) // the first follow-ups are due
		require.NoError(t, held.Unlock())
		time.Sleep(10 * time.Second)
		require.NotContains(t, q.Values("key"), "", "a vote has not arrived")
		time.Sleep(fate.Before)
		q.RequireFree("key")
	})
}

// The nodes answer scouts, so the manager goes on without the votes long before their connections time out.
func TestVotesOnSilentConnectionsAreReplacedAndUndone(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		require.NoError(t, harness.Acquire(t, p.LockManager, "warm", time.Minute).Unlock())
		time.Sleep(time.Second)
		for _, way := range p.Ways {
			way.Meets("vote.lua", harness.Fate{Before: 20 * time.Second})
		}
		harness.RequireTakesAtMost(t, time.Second, func() {
			require.NoError(t, harness.Acquire(t, p.LockManager, "key", time.Hour).Unlock())
		})
		time.Sleep(21 * time.Second)
		q.RequireFree("key")
	})
}

// A resetConn is closed by a proxy as it writes the marked bytes, which the proxy delivers later.
type resetConn struct {
	net.Conn
	marked  *atomic.Pointer[[]byte]
	deliver func([]byte)
}

func (c resetConn) Write(p []byte) (int, error) {
	if marked := c.marked.Load(); marked == nil || !bytes.Contains(p, *marked) || !c.marked.CompareAndSwap(marked, nil) {
		return c.Conn.Write(p)
	}
	go c.deliver(bytes.Clone(p))
	return len(p), c.Close()
}

// From the second reset on, the client's pool shrinks, as it does when idle connections have gone stale.
func TestAcquireThatArrivesAfterAResetIsUndone(t *testing.T) {
	var marked atomic.Pointer[[]byte]
	b := new(harness.Bubble)
	deliver := func(request []byte) {
		time.Sleep(2 * time.Second)
		conn, _ := b.Dial(ctx, "", "")
		defer conn.Close()
		go func() { _, _ = io.Copy(io.Discard, conn) }()
		_, _ = conn.Write(request)
		time.Sleep(time.Second)
	}
	b.Options = func(o *redis.Options) {
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := b.Dial(ctx, network, addr)
			return resetConn{conn, &marked, deliver}, err
		}
	}
	harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		var opening sync.WaitGroup
		for range 8 {
			opening.Go(func() {
				_, _ = b.Client.Pipelined(ctx, func(p redis.Pipeliner) error { return p.Do(ctx, "blpop", "none", 1).Err() })
			})
		}
		opening.Wait()
		keys := []string{"first", "second", "third"}
		for _, key := range keys {
			marked.Store(new([]byte(key)))
			require.NoError(t, harness.Acquire(t, b.Manager, key, time.Hour).Unlock())
		}
		time.Sleep(2500 * time.Millisecond)
		require.True(t, b.Server.Exists("third"), "the request has not arrived")
		time.Sleep(5 * time.Second)
		for _, key := range keys {
			require.False(t, b.Server.Exists(key), key)
		}
	})
}
