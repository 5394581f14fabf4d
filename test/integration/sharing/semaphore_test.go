package sharing

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// take acquires permits in the background.
func take(s *redislock.Semaphore, n int64) <-chan *redislock.Lock {
	taken := make(chan *redislock.Lock, 1)
	go func() {
		l, _ := s.Acquire(ctx, n, time.Minute)
		taken <- l
	}()
	synctest.Wait()
	return taken
}

// G15: the weights never exceed the limit, and the first in the line is never passed.
func TestPermitsAreServedInOrder(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		s, other := b.Manager.Semaphore("key", 5), b.Another(t).Manager.Semaphore("key", 5)
		two, err := s.Acquire(ctx, 2, time.Minute)
		require.NoError(t, err)
		one, err := other.TryAcquire(ctx, 1, time.Minute)
		require.NoError(t, err)
		_, err = other.TryAcquire(ctx, 3, time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)

		four := take(other, 4)
		_, err = s.TryAcquire(ctx, 1, time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired, "passed one who waits")
		another, last := take(s, 1), take(other, 1)
		require.NoError(t, one.Unlock())
		synctest.Wait()
		require.Empty(t, four)
		require.Empty(t, another)
		require.NoError(t, two.Unlock())
		first, second := <-four, <-another
		synctest.Wait()
		require.Empty(t, last)
		require.NoError(t, first.Unlock())
		require.NoError(t, (<-last).Unlock())
		require.NoError(t, second.Unlock())
		require.Equal(t, []string{protocol.FenceKey}, b.Keys())
	})
}

func TestLimitOfPermits(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		s := b.Manager.Semaphore("key", 3)
		_, err := s.Acquire(ctx, 4, time.Minute)
		require.ErrorIs(t, err, redislock.ErrLimit)
		require.ErrorContains(t, err, "4 permits requested, but the limit is 3")
		l, err := s.Acquire(ctx, 3, time.Minute)
		require.NoError(t, err)
		_, err = b.Manager.Semaphore("key", 8).Acquire(ctx, 1, time.Minute)
		require.ErrorIs(t, err, redislock.ErrLimit)
		require.ErrorContains(t, err, "the limit is 3, but the caller specified 8")

		waiting, modest := take(s, 2), take(s, 1)
		require.NoError(t, s.SetLimit(ctx, 4))
		synctest.Wait()
		require.Empty(t, modest, "passed the first")
		require.NoError(t, s.SetLimit(ctx, 6))
		require.NoError(t, (<-waiting).Unlock())
		require.NoError(t, (<-modest).Unlock())
		big := take(b.Manager.Semaphore("key", 8), 4) // another limit is no matter now
		require.NoError(t, s.SetLimit(ctx, 2))
		require.Nil(t, <-big, "it can never be served")
		_, err = s.TryAcquire(ctx, 1, time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NoError(t, l.Unlock())
		l, err = s.Acquire(ctx, 2, time.Minute)
		require.NoError(t, err)
		require.NoError(t, l.Unlock())
		require.NoError(t, s.SetLimit(ctx, 0))
		l, err = b.Manager.Semaphore("key", 8).Acquire(ctx, 8, time.Minute)
		require.NoError(t, err)
		require.NoError(t, l.Unlock())
		time.Sleep(61 * time.Second) // for which a late SetLimit is recognized
		require.Equal(t, []string{protocol.FenceKey}, b.Keys())
	})
}

// Permits, readers and the lock of a key exclude each other.
func TestModesExcludeEachOther(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, s := b.Manager, b.Manager.Semaphore("key", 3)
		modes := map[redislock.Mode]func() (*redislock.Lock, error){
			redislock.Exclusive: func() (*redislock.Lock, error) { return m.TryLock(ctx, "key", time.Minute) },
			redislock.Shared:    func() (*redislock.Lock, error) { return m.TryRLock(ctx, "key", time.Minute) },
			redislock.Permits:   func() (*redislock.Lock, error) { return s.TryAcquire(ctx, 1, time.Minute) },
		}
		for mode, try := range modes {
			l, err := try()
			require.NoError(t, err)
			require.Equal(t, mode, l.Mode())
			for other, try := range modes {
				beside, err := try()
				if other == mode && mode != redislock.Exclusive {
					require.NoError(t, err)
					require.NoError(t, beside.Unlock())
				} else {
					require.ErrorIs(t, err, redislock.ErrNotAcquired, "%v beside %v", other, mode)
				}
			}
			require.NoError(t, l.Unlock())
		}
	})
}

// Whatever is mixed: no two hold the key who exclude each other, and all are served.
func TestAllModesAtOnce(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		managers := []*redislock.LockManager{b.Manager, b.Another(t).Manager, b.Another(t).Manager}
		var alone, readers, permits atomic.Int64
		check := func() {
			if a, r, p := alone.Load(), readers.Load(), permits.Load(); a > 1 || p > 5 || a > 0 && r+p > 0 || r > 0 && p > 0 {
				t.Errorf("%d alone, %d readers, %d permits at once", a, r, p)
			}
		}
		var callers sync.WaitGroup
		var served atomic.Int64
		for i := range 24 {
			m, random := managers[i%3], rand.New(rand.NewPCG(uint64(i), 1))
			callers.Go(func() {
				for range harness.Rounds(20) {
					hold := func(held *atomic.Int64, n int64) func(context.Context) error {
						return func(context.Context) error {
							held.Add(n)
							check()
							time.Sleep(time.Duration(random.IntN(5)) * time.Millisecond)
							check()
							held.Add(-n)
							served.Add(1)
							return nil
						}
					}
					impatient := redislock.WithWaitTimeout(time.Duration(1+random.IntN(200)) * time.Millisecond)
					var err error
					switch n := 1 + random.Int64N(3); random.IntN(6) {
					case 0:
						err = m.Do(ctx, "key", time.Second, hold(&alone, 1))
					case 1:
						err = m.Do(ctx, "key", time.Second, hold(&alone, 1), impatient)
					case 2:
						err = m.RDo(ctx, "key", time.Second, hold(&readers, 1), impatient)
					case 3:
						err = m.RDo(ctx, "key", time.Second, hold(&readers, 1))
					case 4:
						err = m.Semaphore("key", 5).Do(ctx, n, time.Second, hold(&permits, n), impatient)
					default:
						err = m.Semaphore("key", 5).Do(ctx, n, time.Second, hold(&permits, n))
					}
					if err != nil {
						require.ErrorIs(t, err, redislock.ErrNotAcquired)
					}
				}
			})
		}
		callers.Wait()
		require.Greater(t, served.Load(), int64(24*harness.Rounds(20)/2))
		synctest.Wait()
		require.Equal(t, []string{protocol.FenceKey}, b.Keys())
	})
}
