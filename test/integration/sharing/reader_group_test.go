package sharing

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// Readers who come at once are one to Redis, until the last of them has left.
func TestConcurrentReadersShareOneLease(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		readers, writer := harness.ReaderGroup(t, b, 64, time.Minute)
		next := b.Another(t).Manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		late := b.Manager.RLock(ctx, "key", time.Minute)
		synctest.Wait()
		require.Equal(t, 65, b.Manager.Stats().Waiting)
		require.NoError(t, writer.Unlock())
		for _, l := range readers {
			r := l.Wait()
			require.NoError(t, r.Err)
			require.Equal(t, readers[0].Token(), r.Token)
			require.Greater(t, r.Token, writer.Token())
			require.Equal(t, redislock.Shared, l.Mode())
		}
		require.Equal(t, 64, b.Manager.Stats().Held)
		synctest.Wait()
		harness.RequireWaiting(t, next, late)
		for _, i := range []int{63, 0, 17} {
			require.NoError(t, readers[i].Unlock())
			require.ErrorIs(t, readers[i].Unlock(), redislock.ErrNotHeld)
			require.ErrorIs(t, readers[i].Err(), redislock.ErrReleased)
			readers[i] = nil
		}
		for _, l := range readers {
			if l != nil {
				harness.RequireWaiting(t, next)
				require.NoError(t, l.Err())
				require.NoError(t, l.Unlock())
			}
		}
		synctest.Wait()
		require.NoError(t, next.Wait().Err)
		harness.RequireWaiting(t, late)
		require.NoError(t, next.Unlock())
		require.NoError(t, late.Wait().Err)
		require.NoError(t, late.Unlock())
		s := b.Manager.Stats()
		require.EqualValues(t, 66, s.Acquired)
		require.EqualValues(t, 66, s.Released)
		require.EqualValues(t, 65, s.Handovers)
		require.Zero(t, s.Waiting+s.Held)
	})
}

// Each member of a group leaves the line independently, and the last one gives up their shared place.
func TestReadersLeaveAReaderGroup(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		writer := harness.Acquire(t, b.Manager, "key", time.Hour)
		short, cancel := context.WithCancel(ctx)
		b.Delay.Store(int64(time.Millisecond)) // nobody is answered before the last has come
		readers := []*redislock.Lock{
			b.Manager.RLock(short, "key", time.Minute),
			b.Manager.RLock(ctx, "key", time.Minute, redislock.WithWaitTimeout(time.Second)),
			b.Manager.RLock(ctx, "key", time.Minute),
			b.Manager.RLock(ctx, "key", time.Minute),
		}
		time.Sleep(100 * time.Millisecond)
		b.Delay.Store(0)
		synctest.Wait()
		require.Equal(t, 1, harness.Waiters(t, b.Client, "key"))
		cancel()
		require.ErrorIs(t, readers[0].Wait().Err, context.Canceled)
		err := readers[1].Wait().Err
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		var held *redislock.HeldError
		require.ErrorAs(t, err, &held)
		require.Equal(t, 1, held.Place)
		require.NoError(t, readers[2].Unlock())
		require.ErrorIs(t, readers[2].Wait().Err, redislock.ErrReleased)
		require.Equal(t, 1, harness.Waiters(t, b.Client, "key"))
		harness.RequireWaiting(t, readers[3])
		require.NoError(t, readers[3].Unlock())
		require.Zero(t, harness.Waiters(t, b.Client, "key"), "nobody waits any more")
		require.NoError(t, writer.Unlock())
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
	})
}

// A lease that one member has extended belongs to that member alone. A waiter is served as soon as the last lease has
// expired or is released.
func TestGroupedReadersHaveTheirOwnExpiry(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		readers, writer := harness.ReaderGroup(t, b, 3, 10*time.Second)
		next := b.Another(t).Manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		require.NoError(t, writer.Unlock())
		require.NoError(t, readers[2].Wait().Err)
		time.Sleep(5 * time.Second)
		require.NoError(t, readers[0].Extend(ctx, 20*time.Second))
		time.Sleep(5 * time.Second)
		for _, l := range readers[1:] {
			require.ErrorIs(t, l.Err(), redislock.ErrLost)
			require.ErrorIs(t, l.Extend(ctx, time.Second), redislock.ErrLost)
		}
		require.NoError(t, readers[0].Err())
		time.Sleep(2 * time.Second)
		harness.RequireWaiting(t, next)
		require.NoError(t, readers[0].Unlock())
		synctest.Wait()
		require.NoError(t, next.Wait().Err)
		for _, l := range readers[1:] {
			require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
		}
		require.NoError(t, next.Err())
	})
}

// All are told as soon as one finds that the key is gone, and when their lease ends, which nobody
// has prolonged: not before, and then the key is free.
func TestReaderGroupLosesItsLock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		readers, writer := harness.ReaderGroup(t, b, 3, 10*time.Second)
		require.NoError(t, writer.Unlock())
		require.NoError(t, readers[0].Wait().Err)
		b.Server.Del("key")
		require.ErrorIs(t, readers[0].Extend(ctx, time.Minute), redislock.ErrLost)
		for _, l := range readers {
			require.True(t, harness.IsClosed(l.Done()))
			require.ErrorIs(t, l.Err(), redislock.ErrLost)
			require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
		}

		readers, writer = harness.ReaderGroup(t, b, 3, 10*time.Second)
		next := b.Another(t).Manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		require.NoError(t, writer.Unlock())
		end := readers[0].Wait().ValidUntil
		require.NoError(t, next.Wait().Err)
		require.False(t, time.Now().Before(end), "served %v before the readers' time is over", time.Until(end))
		require.Less(t, time.Since(end), 300*time.Millisecond)
		for _, l := range readers {
			require.ErrorIs(t, l.Err(), redislock.ErrLost)
		}
		require.EqualValues(t, 3, b.Manager.Stats().TakenAway)
		require.EqualValues(t, 3, b.Manager.Stats().Expired)
	})
}

// They are renewed together, and each up to the longest hold.
func TestReaderGroupIsRenewed(t *testing.T) {
	for _, hold := range []time.Duration{time.Minute, redislock.UntilUnlock} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			readers, writer := harness.ReaderGroup(t, b, 3, 10*time.Second, redislock.WithAutoRenew(hold))
			require.NoError(t, writer.Unlock())
			require.NoError(t, readers[0].Wait().Err)
			time.Sleep(55 * time.Second)
			require.NoError(t, readers[1].Unlock())
			for _, i := range []int{0, 2} {
				require.NoError(t, readers[i].Err())
				require.Greater(t, time.Until(readers[i].ValidUntil()), time.Second)
			}
			time.Sleep(10 * time.Second)
			for _, i := range []int{0, 2} {
				if hold == redislock.UntilUnlock {
					require.NoError(t, readers[i].Unlock())
				} else {
					require.ErrorContains(t, readers[i].Err(), "longest hold")
				}
			}
			time.Sleep(time.Second)
			l, err := b.Another(t).Manager.TryLock(ctx, "key", time.Minute)
			require.NoError(t, err)
			require.NoError(t, l.Unlock())
		})
	}
}

// The last reader of a group can become a writer, and all that a writer can; none before.
func TestGroupedReaderUpgradesToAWriter(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		readers, writer := harness.ReaderGroup(t, b, 2, time.Minute)
		require.NoError(t, writer.Unlock())
		require.NoError(t, readers[0].Wait().Err)
		require.ErrorIs(t, readers[0].TryUpgrade(ctx), redislock.ErrNotAcquired)
		require.NoError(t, readers[1].Unlock())
		l, before := readers[0], readers[0].Token()
		require.NoError(t, l.TryUpgrade(ctx))
		require.Equal(t, redislock.Exclusive, l.Mode())
		require.Greater(t, l.Token(), before)
		_, err := other.TryRLock(ctx, "key", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NoError(t, l.Downgrade(ctx))
		beside, err := other.TryRLock(ctx, "key", time.Minute)
		require.NoError(t, err)
		require.NoError(t, beside.Unlock())

		require.NoError(t, l.TryUpgrade(ctx))
		handle := l.Handle()
		require.NotEmpty(t, handle)
		require.NoError(t, l.Detach())
		require.Equal(t, handle, l.Handle())
		require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
		time.Sleep(time.Second)
		resumed, err := other.Resume(ctx, handle, time.Minute)
		require.NoError(t, err)
		require.NoError(t, resumed.Unlock())
	})
}

// A manager that ends fails those who wait, and those who read keep their lease.
func TestCloseWithReaderGroups(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		readers, writer := harness.ReaderGroup(t, other, 3, time.Minute)
		require.NoError(t, writer.Unlock())
		require.NoError(t, readers[0].Wait().Err)
		next := acquireLater(b)
		var waiting []*redislock.Lock
		for range 3 {
			waiting = append(waiting, other.Manager.RLock(ctx, "key", time.Minute))
		}
		synctest.Wait()
		require.NoError(t, other.Manager.Close())
		for _, l := range waiting {
			require.ErrorIs(t, l.Wait().Err, redislock.ErrClosed)
		}
		for _, l := range readers {
			require.NoError(t, l.Err())
			require.NoError(t, l.Unlock())
		}
		require.NoError(t, next.Wait().Err)
		require.NoError(t, next.Unlock())
	})
}

// acquireLater has a writer wait.
func acquireLater(b *harness.Bubble) *redislock.Lock {
	l := b.Manager.Lock(ctx, "key", time.Minute)
	synctest.Wait()
	return l
}

// 64 readers who come and go at once cost Redis what two do: the first who is asked for, and the rest.
func TestManyConcurrentReadersCostAsMuchAsTwo(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		b.Delay.Store(int64(time.Millisecond)) // so that all have called before the first answer comes
		var acquires, releases int
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			for _, cmd := range cmds {
				if harness.IsAcquire(cmd) {
					acquires++
				} else if harness.IsRelease(cmd) {
					releases++
				}
			}
			return next(ctx, cmds)
		}))
		var readers []*redislock.Lock
		for range 64 {
			readers = append(readers, b.Manager.RLock(ctx, "key", time.Minute))
		}
		for _, l := range readers {
			require.NoError(t, l.Wait().Err)
		}
		for _, l := range readers {
			require.NoError(t, l.Unlock())
		}
		require.Equal(t, 2, acquires)
		require.Equal(t, 2, releases)
	})
}

// Whoever reads in a group is told of a writer who waits, and of who breaks their lock.
func TestReaderGroupIsNotifiedOfWaiters(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		readers, writer := harness.ReaderGroup(t, b, 3, time.Minute)
		require.NoError(t, writer.Unlock())
		require.NoError(t, readers[0].Wait().Err)
		time.Sleep(time.Second)
		require.False(t, harness.IsClosed(readers[2].Contended()))
		next := other.Lock(ctx, "key", time.Minute)
		time.Sleep(time.Second)
		require.True(t, harness.IsClosed(readers[2].Contended()))
		info, err := other.Inspect(ctx, "key")
		require.NoError(t, err)
		require.Len(t, info.Holders, 1)
		require.NoError(t, other.Break(ctx, "key", info.Holders[0].ID, redislock.WithReason("it is late")))
		synctest.Wait() // the notice is on its way
		for _, l := range readers {
			require.ErrorIs(t, l.Err(), redislock.ErrBroken)
			require.ErrorContains(t, l.Err(), "it is late")
		}
		require.NoError(t, next.Wait().Err)
		require.NoError(t, next.Unlock())
	})
}
