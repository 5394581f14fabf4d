package sharing

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// G14: readers are in together, and pass no writer; nor does a writer pass them.
func TestReadersAndWritersShareOneQueue(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other, err := redislock.NewLockManager(b.Client)
		require.NoError(t, err)
		first, second := harness.AcquireRead(t, b.Manager, "key", time.Minute), harness.AcquireRead(t, other, "key", time.Minute)
		require.Equal(t, first.Token(), second.Token())
		_, err = other.TryLock(ctx, "key", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)

		writer := other.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		third, fourth := b.Manager.RLock(ctx, "key", time.Minute), other.RLock(ctx, "key", time.Minute)
		harness.RequireWaiting(t, writer, third, fourth)
		_, err = b.Manager.TryRLock(ctx, "key", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)

		require.NoError(t, first.Unlock())
		harness.RequireWaiting(t, writer, third, fourth)
		require.NoError(t, second.Unlock())
		require.NoError(t, writer.Wait().Err)
		require.Greater(t, writer.Token(), second.Token())
		harness.RequireWaiting(t, third, fourth)

		require.NoError(t, writer.Unlock())
		require.NoError(t, third.Wait().Err)
		require.NoError(t, fourth.Wait().Err)
		require.Greater(t, third.Token(), writer.Token())
		require.Equal(t, third.Token(), fourth.Token())
		require.NoError(t, third.Unlock())
		require.NoError(t, fourth.Unlock())
		require.NoError(t, other.Close())
		require.Equal(t, []string{protocol.FenceKey}, b.Keys())
	})
}

// G14: a reader that has died keeps a writer waiting for its own lease, whatever those do who
// are renewed; and a reader that has left, for nothing.
func TestDeadReaderDelaysAWriterByItsOwnLease(t *testing.T) {
	for othersLeave, writes := range map[time.Duration]time.Duration{0: 2 * time.Second, 3 * time.Second: 3 * time.Second} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			long := harness.AcquireRead(t, b.Manager, "key", time.Hour)
			harness.AcquireRead(t, b.Manager, "key", 2*time.Second) // and is never released
			renewed := harness.AcquireRead(t, b.Manager, "key", time.Second, redislock.WithAutoRenew(redislock.UntilUnlock))
			start := time.Now()
			writer := b.Manager.Lock(ctx, "key", time.Minute)
			synctest.Wait()
			time.Sleep(othersLeave)
			require.NoError(t, renewed.Unlock())
			require.NoError(t, long.Unlock())
			require.NoError(t, writer.Wait().Err)
			require.WithinRange(t, time.Now(), start.Add(writes-100*time.Millisecond), start.Add(writes+100*time.Millisecond))
			require.NoError(t, writer.Unlock())
		})
	}
}

// Redis counts in whole ms, and lets nobody in before the last of them is over: until then a reader counts on its
// lease.
func TestReadersLeaseLastsUntilValidUntil(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for _, past := range []time.Duration{0, 500 * time.Microsecond, 999 * time.Microsecond} {
			time.Sleep(time.Until(time.Now().Truncate(time.Millisecond).Add(time.Millisecond + past)))
			reader := harness.AcquireRead(t, b.Manager, "key", 20*time.Millisecond)
			time.Sleep(time.Until(reader.ValidUntil()) - 1)
			_, err := b.Manager.Semaphore("key", 1).TryAcquire(ctx, 1, time.Minute)
			require.ErrorIs(t, err, redislock.ErrNotAcquired, past)
			time.Sleep(time.Second)
		}
	})
}

// A writer is first in line, followed by a reader that could join the current readers. When the writer's process dies,
// nobody is told, but the reader gets in soon, although the current readers hold the key for a long time.
func TestReaderSkipsADeadWriter(t *testing.T) {
	for _, stood := range []time.Duration{10 * time.Millisecond, time.Second} {
		harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
			reads := harness.AcquireRead(t, b.Manager, "key", time.Hour)
			dying, other := b.Another(t), b.Another(t)
			dying.Manager.Lock(ctx, "key", time.Hour)
			synctest.Wait()
			behind := other.Manager.RLock(ctx, "key", time.Hour)
			time.Sleep(stood)
			dying.Deafen()
			start := time.Now()
			require.NoError(t, behind.Wait().Err)
			require.LessOrEqual(t, time.Since(start), 100*time.Millisecond)
			require.NoError(t, behind.Unlock())
			require.NoError(t, reads.Unlock())
		})
	}
}

// A writer that has died in the line does not keep readers from readers, though these have
// come while another writer had the key.
func TestDeadQueuedWriterDoesNotBlockReaders(t *testing.T) {
	harness.InBubbleOf(t, harness.WithoutEvents(), func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		one, dies, last := b.Another(t), b.Another(t), b.Another(t)
		first := one.Manager.RLock(ctx, "key", time.Hour)
		synctest.Wait()
		dies.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		second := last.Manager.RLock(ctx, "key", time.Hour)
		synctest.Wait()
		time.Sleep(2 * time.Second)
		require.NoError(t, l.Unlock())
		require.NoError(t, first.Wait().Err)
		dies.Deafen()
		before := time.Now()
		require.NoError(t, second.Wait().Err)
		require.LessOrEqual(t, time.Since(before), 100*time.Millisecond)
	})
}

// The key is taken for as long as the longest lease of a reader lasts.
func TestKeyOutlastsTheLeasesOfAllReaders(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		short, long := harness.AcquireRead(t, b.Manager, "key", time.Second), harness.AcquireRead(t, b.Manager, "key", time.Minute)
		time.Sleep(55 * time.Second)
		require.ErrorIs(t, short.Err(), redislock.ErrLost)
		require.NoError(t, long.Err())
		require.False(t, b.Client.SetNX(ctx, "key", "another program", time.Minute).Val())
		require.NoError(t, long.Extend(ctx, time.Minute))
		time.Sleep(55 * time.Second)
		require.False(t, b.Client.SetNX(ctx, "key", "another program", time.Minute).Val())
		require.NoError(t, long.Unlock())
		require.True(t, b.Client.SetNX(ctx, "key", "another program", time.Minute).Val())
	})
}

// What a reader knows of the phase before does not count in the next: the key was another's
// meanwhile.
func TestReaderOfAnEarlierPhaseIsLost(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for _, lose := range []func(){
			func() { b.Server.Del("key") },
			func() { b.Server.Del(protocol.KeysOf("key").Sharers) },
			func() {
				b.Server.Del("key")
				l := harness.Acquire(t, b.Manager, "key", time.Minute)
				require.NoError(t, l.Unlock())
			},
		} {
			early := harness.AcquireRead(t, b.Manager, "key", time.Minute)
			lose()
			b.Server.Del("key")
			late := harness.AcquireRead(t, b.Manager, "key", time.Minute)
			require.Greater(t, late.Token(), early.Token())
			require.ErrorIs(t, early.Extend(ctx, time.Hour), redislock.ErrLost)
			require.ErrorIs(t, early.Unlock(), redislock.ErrLost)
			require.NoError(t, late.Extend(ctx, time.Hour))
			_, err := b.Manager.TryLock(ctx, "key", time.Minute)
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
			require.NoError(t, late.Unlock())
		}
	})
}

// The first in the line has left, and those behind it fit in beside those who hold the key.
func TestWaiterIsAdmittedWhenItsBlockerLeavesTheQueue(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.AcquireRead(t, b.Manager, "key", time.Hour)
		for _, m := range []*redislock.LockManager{b.Manager, b.Another(t).Manager} {
			impatient, leave := context.WithCancel(ctx)
			writer := m.Lock(impatient, "key", time.Hour)
			synctest.Wait()
			reader := b.Manager.RLock(ctx, "key", time.Hour)
			harness.RequireWaiting(t, writer, reader)
			leave()
			start := time.Now()
			require.NoError(t, reader.Wait().Err)
			require.Less(t, time.Since(start), 10*time.Millisecond, "who looks after the line finds it later")
			require.NoError(t, reader.Unlock())
		}
		require.NoError(t, holder.Unlock())
	})
}

// Readers who miss the message that lets them in find out as they look after the line.
func TestReadersWhoMissTheirGrant(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		writer := harness.Acquire(t, b.Manager, "key", 2*time.Second)
		other := b.Another(t)
		var readers []*redislock.Lock
		for range 5 {
			readers = append(readers, other.Manager.RLock(ctx, "key", 10*time.Second))
			synctest.Wait() // so that each stands in the line by itself
		}
		other.Deafen()
		start := time.Now()
		require.NoError(t, writer.Unlock())
		for _, l := range readers {
			require.NoError(t, l.Wait().Err)
		}
		require.LessOrEqual(t, time.Since(start), 3*time.Second)
		for _, l := range readers {
			require.NoError(t, l.Unlock())
		}
	})
}

// Nobody is let in who cannot be told, and keeps others out who can.
func TestUnsubscribedReadersAreSkipped(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Manager, "key", time.Hour)
		other := b.Another(t)
		deaf := other.Manager.RLock(ctx, "key", time.Hour)
		synctest.Wait()
		writer := b.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		other.Deafen()
		time.Sleep(time.Millisecond)
		start := time.Now()
		require.NoError(t, holder.Unlock())
		require.NoError(t, writer.Wait().Err)
		require.Less(t, time.Since(start), 100*time.Millisecond)
		require.NoError(t, writer.Unlock())
		require.NoError(t, deaf.Wait().Err)
		require.NoError(t, deaf.Unlock())
	})
}

func TestSharedLocksRejectUnsupportedCalls(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		_, err := b.Manager.TryRLock(ctx, "key", time.Minute, redislock.WithValue("mine"))
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.ErrorContains(t, err, "WithValue")
	})

	var nodes []redis.UniversalClient
	for _, addr := range []string{"a:1", "b:1", "c:1"} {
		nodes = append(nodes, redis.NewClient(&redis.Options{Addr: addr}))
	}
	m := harness.NewQuorum(t, nodes)
	_, err := m.TryRLock(ctx, "key", time.Minute)
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	require.ErrorContains(t, err, "quorum")
	_, err = m.Semaphore("key", 3).Acquire(ctx, 1, time.Minute)
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
}

// A writer who has written goes on reading, and those who wait to read get in with it.
func TestDowngrade(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		writer := harness.Acquire(t, b.Manager, "key", time.Minute, redislock.WithAutoRenew(redislock.UntilUnlock))
		next := b.Another(t).Manager.RLock(ctx, "key", time.Minute)
		synctest.Wait()
		last := b.Manager.Lock(ctx, "key", time.Minute)
		token := writer.Token()
		harness.RequireWaiting(t, next, last)

		require.NoError(t, writer.Downgrade(ctx))
		require.Equal(t, redislock.Shared, writer.Mode())
		require.NoError(t, writer.Downgrade(ctx))
		require.NoError(t, next.Wait().Err)
		require.Greater(t, writer.Token(), token)
		require.Equal(t, writer.Token(), next.Token())
		harness.RequireWaiting(t, last)
		require.ErrorIs(t, writer.TryUpgrade(ctx), redislock.ErrNotAcquired)
		time.Sleep(50 * time.Second)
		require.NoError(t, next.Unlock())
		time.Sleep(10 * time.Minute) // the renewals go on

		require.NoError(t, writer.TryUpgrade(ctx))
		require.Equal(t, redislock.Exclusive, writer.Mode())
		require.Greater(t, writer.Token(), next.Token())
		time.Sleep(10 * time.Minute)
		harness.RequireWaiting(t, last)
		require.NoError(t, writer.Unlock())
		require.NoError(t, last.Wait().Err)
		require.NoError(t, last.Unlock())
		require.ErrorIs(t, last.Downgrade(ctx), redislock.ErrNotHeld)
	})
}

// An extension that crosses a change of the mode names the lock as it was before: that it is
// not found tells of no loss.
func TestExtendRacesWithAModeChange(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		for range 20 {
			var calls sync.WaitGroup
			calls.Go(func() { _ = l.Extend(ctx, time.Minute) })
			calls.Go(func() { _ = l.Extend(ctx, time.Minute) })
			require.NoError(t, l.Downgrade(ctx))
			calls.Go(func() { _ = l.Extend(ctx, time.Minute) })
			require.NoError(t, l.TryUpgrade(ctx))
			calls.Wait()
			require.NoError(t, l.Err())
		}
		require.NoError(t, l.Unlock())
	})
}

// Unlock means the lock as it is once its mode has been changed.
func TestUnlockDuringAModeChange(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for range 5 {
			l := harness.Acquire(t, b.Manager, "key", time.Minute)
			b.Delay.Store(int64(time.Second))
			var calls sync.WaitGroup
			calls.Go(func() { _ = l.Downgrade(ctx) })
			time.Sleep(10 * time.Millisecond)
			require.NoError(t, l.Unlock())
			calls.Wait()
			b.Delay.Store(0)
			require.False(t, b.Server.Exists("key"))
		}
	})
}

// Whoever does not wait for the answer keeps a reader's lock; and Unlock waits for it.
func TestModeChangeTimesOut(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for _, of := range []struct {
			lock    func(context.Context, string, time.Duration, ...redislock.LockOption) *redislock.Lock
			convert func(*redislock.Lock, context.Context) error
		}{
			{b.Manager.Lock, (*redislock.Lock).Downgrade}, {b.Manager.RLock, (*redislock.Lock).TryUpgrade},
		} {
			l := of.lock(ctx, "key", time.Minute)
			require.NoError(t, l.Wait().Err)
			short, cancel := context.WithTimeout(ctx, time.Second)
			b.Frozen.Store(true)
			require.ErrorIs(t, of.convert(l, short), context.DeadlineExceeded)
			cancel()
			b.Frozen.Store(false)
			require.NoError(t, l.Unlock())
		}
	})
}

// A phase whose set counts a reader that it does not have lasts until its key expires.
func TestWriterWaitsForAnEmptyReadPhaseToExpire(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		reader := harness.AcquireRead(t, b.Manager, "key", time.Second)
		require.EqualValues(t, 1, b.Client.ZRem(ctx, protocol.KeysOf("key").Sharers, "1:"+reader.Value()).Val())
		writer := b.Another(t).Manager
		harness.RequireTakesAtMost(t, 2*time.Second, func() { harness.Serve(t, writer.Lock(ctx, "key", time.Minute)) })
	})
}
