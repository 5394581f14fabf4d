package suite

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

func suiteMinHold(t *testing.T, on *site) {
	key, m, other := on.key(t, "key"), on.manager(t), on.manager(t)
	const shortest = 300 * time.Millisecond
	if on.majority > 0 {
		_, err := m.TryLock(ctx, key, time.Minute, redislock.WithMinHold(shortest))
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.ErrorContains(t, err, "quorum")
		return
	}
	start := time.Now()
	first := harness.Acquire(t, m, key, time.Hour, redislock.WithMinHold(shortest))
	second := other.Lock(ctx, key, time.Hour)
	on.awaitWaiting(t, key, 1)
	third := m.Lock(ctx, key, time.Hour)
	on.awaitWaiting(t, key, 2)
	require.NoError(t, first.Unlock())
	if !on.globalOrder {
		select {
		case <-second.Settled():
		case <-third.Settled():
			second, third = third, second
		case <-time.After(harness.Patience):
		}
	}
	harness.Serve(t, second)
	require.GreaterOrEqual(t, time.Since(start), shortest)
	harness.Serve(t, third)

	// Of a manager that is gone by then.
	gone := on.manager(t)
	start = time.Now()
	last := harness.Acquire(t, gone, key, time.Hour, redislock.WithMinHold(shortest))
	next := other.Lock(ctx, key, time.Hour)
	on.awaitWaiting(t, key, 1)
	require.NoError(t, last.Unlock())
	require.NoError(t, gone.Close())
	harness.Serve(t, next)
	require.GreaterOrEqual(t, time.Since(start), shortest)
}

func suiteOnce(t *testing.T, on *site) {
	key := on.key(t, "key")
	var loads, calls atomic.Int64
	var value atomic.Pointer[string]
	get := func(context.Context) (string, bool, error) {
		if v := value.Load(); v != nil {
			return *v, true, nil
		}
		return "", false, nil
	}
	load := func(context.Context) (string, error) {
		loads.Add(1)
		harness.Eventually(t, "all are there", func() bool { return calls.Load() == 30 })
		loaded := "loaded"
		value.Store(&loaded)
		return loaded, nil
	}
	var wg sync.WaitGroup
	for _, m := range on.managers(t, 3) {
		for range 10 {
			wg.Go(func() {
				calls.Add(1)
				for {
					before := harness.Standstills.Load()
					got, err := redislock.Once(ctx, m, key, time.Minute, get, load)
					if harness.Excused(err, before) {
						continue
					}
					if err != nil || got != "loaded" {
						t.Errorf("%q, %v", got, err)
					}
					return
				}
			})
		}
	}
	harness.Finish(t, &wg)
	require.Equal(t, int64(1), loads.Load())
}

func suiteResume(t *testing.T, on *site) {
	key, m, other := on.key(t, "key"), on.manager(t), on.manager(t)
	l := harness.Acquire(t, m, key, time.Minute)
	handle := l.Handle()
	if on.majority > 0 {
		require.Empty(t, handle)
		require.ErrorIs(t, l.Detach(), redislock.ErrInvalidArgument)
		_, err := other.Resume(ctx, "redislock1.a2V5.a2V5.a2V5", time.Minute)
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.ErrorContains(t, err, "quorum")
		require.NoError(t, l.Unlock())
		return
	}
	waiting := m.Lock(ctx, key, time.Minute)
	on.awaitWaiting(t, key, 1)
	require.NoError(t, l.Detach())
	require.Equal(t, l.Value(), on.owner(t, key))
	next, err := other.Resume(ctx, handle, time.Hour)
	require.NoError(t, err)
	require.Greater(t, next.Token(), l.Token())
	require.Equal(t, next.Value(), on.owner(t, key))
	require.Greater(t, on.left(t, key), 50*time.Minute)
	_, err = m.Resume(ctx, handle, time.Hour)
	require.ErrorIs(t, err, redislock.ErrNotHeld)
	require.Equal(t, next.Value(), on.owner(t, key))
	require.NoError(t, next.Unlock())
	harness.Serve(t, waiting)
}

// Two processes use a key again and again, and keep it for a moment each time: one at a time has it, the tokens
// rise, both have their turns, and in the end it is free.
func suiteLinger(t *testing.T, on *site) {
	var mu sync.Mutex
	var users sync.WaitGroup
	key, token, busy := on.key(t, "key"), int64(0), false
	for range 2 {
		m := on.manager(t)
		users.Go(func() {
			for range harness.Rounds(300) {
				l := m.Lock(ctx, key, time.Minute, harness.Lingering)
				if !assert.NoError(t, l.Wait().Err) {
					return
				}
				mu.Lock()
				assert.False(t, busy, "two at a time")
				if on.tokens {
					assert.Greater(t, l.Token(), token)
				}
				busy, token = true, l.Token()
				mu.Unlock()
				time.Sleep(time.Duration(rand.IntN(20)) * time.Microsecond)
				mu.Lock()
				busy = false
				mu.Unlock()
				if !assert.NoError(t, l.Unlock()) {
					return
				}
				if rand.IntN(100) == 0 {
					time.Sleep(time.Duration(rand.IntN(20)) * time.Millisecond)
				}
			}
		})
	}
	harness.Finish(t, &users)
}
