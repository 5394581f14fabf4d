package api

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

// shutDown begins a Shutdown, and returns where its result comes.
func shutDown(ctx context.Context, m *redislock.LockManager) <-chan error {
	result := make(chan error, 1)
	go func() { result <- m.Shutdown(ctx) }()
	synctest.Wait()
	return result
}

func TestShutdownWaitsForARefusedRelease(t *testing.T) {
	harness.SkipIfShort(t)
	const loading = "LOADING Redis is loading the dataset in memory"
	troubles := map[string]func(b *harness.Bubble, on bool){
		"loading":     func(b *harness.Bubble, on bool) { b.Server.SetError(map[bool]string{true: loading}[on]) },
		"replica":     func(b *harness.Bubble, on bool) { b.Replica.Store(on) },
		"unreachable": func(b *harness.Bubble, on bool) { b.Refused.Store(on); b.Cut() },
	}
	holders := map[string]func(t *testing.T, b *harness.Bubble) *redislock.Lock{
		"alone": func(t *testing.T, b *harness.Bubble) *redislock.Lock {
			return harness.Acquire(t, b.Manager, "key", time.Hour)
		},
		"readers": func(t *testing.T, b *harness.Bubble) *redislock.Lock {
			l := b.Manager.RLock(ctx, "key", time.Hour)
			require.NoError(t, l.Wait().Err)
			return l
		},
		"several keys": func(t *testing.T, b *harness.Bubble) *redislock.Lock {
			l := b.Manager.LockAll(ctx, []string{"a", "key"}, time.Hour)
			require.NoError(t, l.Wait().Err)
			return l
		},
		"local handover": func(t *testing.T, b *harness.Bubble) *redislock.Lock {
			locks := b.LocalHandover(t)
			require.NoError(t, locks[0].Unlock())
			require.NoError(t, locks[1].Wait().Err)
			require.Equal(t, inside.ValueOf(locks[0]), inside.ValueOf(locks[1]))
			return locks[1]
		},
	}
	for name, trouble := range troubles {
		for kind, hold := range holders {
			t.Run(name+"/"+kind, func(t *testing.T) {
				harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
					l := hold(t, b)
					stopped := shutDown(ctx, b.Manager)
					trouble(b, true)
					go func() { _ = l.Unlock() }() // it may give up before the manager does
					time.Sleep(15 * time.Second)
					require.Empty(t, stopped)
					trouble(b, false)
					require.NoError(t, <-stopped)
					require.False(t, b.Server.Exists("key"))
				})
			})
		}
	}
}

func TestShutdownWaitsForTheReleaseOfAKeyThatLingers(t *testing.T) {
	inBubbleWithFence(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Hour, redislock.WithLinger(10*time.Millisecond)).Unlock())
		require.True(t, b.Server.Exists("key"))
		b.Replica.Store(true)
		stopped := shutDown(ctx, b.Manager)
		time.Sleep(15 * time.Second)
		b.Replica.Store(false)
		require.NoError(t, <-stopped)
		require.False(t, b.Server.Exists("key"))
	})
}

func TestShutdownGivesUpOnARelease(t *testing.T) {
	harness.SkipIfShort(t)
	begin := func(t *testing.T, b *harness.Bubble, ctx context.Context) <-chan error {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		b.Replica.Store(true)
		go func() { _ = l.Unlock() }()
		synctest.Wait()
		return shutDown(ctx, b.Manager)
	}
	t.Run("with its context", func(t *testing.T) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			short, cancel := context.WithTimeout(ctx, 20*time.Second)
			defer cancel()
			began := time.Now()
			err := <-begin(t, b, short)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorContains(t, err, "releases that Redis has not confirmed: 1")
			require.InDelta(t, 21*time.Second, time.Since(began), float64(time.Second))
		})
	})
	t.Run("with the lease", func(t *testing.T) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			began := time.Now()
			require.NoError(t, <-begin(t, b, ctx))
			require.InDelta(t, time.Minute, time.Since(began), float64(2*time.Second))
		})
	})
}

func TestShutdownOfAQuorumWaitsForAMajority(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		l := harness.Acquire(t, p.LockManager, "key", time.Hour)
		stopped := shutDown(ctx, p.LockManager)
		p.Ways[0].GoAway()
		p.Ways[1].Replica.Store(true)
		go func() { _ = l.Unlock() }()
		time.Sleep(15 * time.Second)
		require.Empty(t, stopped)
		p.Ways[1].Replica.Store(false)
		began := time.Now()
		require.NoError(t, <-stopped)
		require.Less(t, time.Since(began), 5*time.Second, "it does not wait for the third node")
		require.Equal(t, []string{"", ""}, q.Values("key")[1:])
	})
}

// A waiter that stays in the line is skipped when its turn comes, so that is not worth a wait.
func TestShutdownDoesNotWaitToDequeueFromAnUnresponsiveServer(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Server.Set("key", "another program"))
		b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		b.Frozen.Store(true)
		began := time.Now()
		require.Error(t, b.Manager.Shutdown(ctx))
		require.Less(t, time.Since(began), 2500*time.Millisecond)
	})
}

// A reply takes longer than Shutdown waits for a silent server, and longer than Close waits.
func TestShutdownGoesOnWhileRedisAnswers(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		harness.Acquire(t, other, "key", time.Hour)
		b.Delay.Store(int64(2200 * time.Millisecond)) // writes are delayed one after another, and two must take less than 5 s
		for range 3 {
			b.Manager.Lock(ctx, "key", time.Hour)
		}
		time.Sleep(time.Minute)
		waiters := func() int {
			info, err := other.Inspect(ctx, "key")
			require.NoError(t, err)
			return info.QueueLen
		}
		require.Equal(t, 3, waiters())
		require.NoError(t, b.Manager.Shutdown(ctx))
		require.Zero(t, waiters())
	})
}
