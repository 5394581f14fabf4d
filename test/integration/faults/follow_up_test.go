package faults

import (
	"context"
	"testing"
	"time"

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
