package sharing

import (
	"context"
	"math/rand/v2"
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

// Weights are counted to the last, however many permits there are.
func TestMaximumNumberOfPermits(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	harness.OnEach(t, func(t *testing.T, client *redis.Client) {
		const most = int64(1) << 46
		m := harness.NewManager(t, client)
		_, err := m.Semaphore("key", most+1).TryAcquire(ctx, 1, time.Minute)
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		s := m.Semaphore("key", most)
		l, err := s.Acquire(ctx, most-1, time.Minute)
		require.NoError(t, err)
		_, err = s.TryAcquire(ctx, 2, time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		short, err := s.Acquire(ctx, 1, time.Second)
		require.NoError(t, err)
		<-short.Done()
		require.NoError(t, l.Unlock())
		l, err = s.Acquire(ctx, most, time.Minute)
		require.NoError(t, err)
		require.NoError(t, l.Unlock())
	})
}

// G15: a waiter whose limit differs from that of the permit holders is told when its turn comes, even though none of
// them held permits when it joined.
func TestLimitMismatchIsDetectedInTheQueue(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		first := take(b.Manager.Semaphore("key", 5), 5)
		failed := make(chan error, 1)
		go func() {
			_, err := b.Another(t).Manager.Semaphore("key", 8).Acquire(ctx, 3, time.Minute)
			failed <- err
		}()
		synctest.Wait()
		require.NoError(t, l.Unlock())
		require.NotNil(t, <-first)
		synctest.Wait()
		require.Len(t, failed, 1, "it is told late")
		require.ErrorContains(t, <-failed, "the limit is 5, but the caller specified 8")
	})
}

// The limit that was named by those whose leases are over does not count any more.
func TestLimitOfExpiredPermitsIsIgnored(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		_, err := b.Manager.Semaphore("key", 5).Acquire(ctx, 5, time.Second)
		require.NoError(t, err)
		time.Sleep(2 * time.Second)
		harness.Acquire(t, b.Manager, "key", 5*time.Second)
		require.NotNil(t, <-take(b.Manager.Semaphore("key", 8), 3))
	})
}

// G14: the key is free for every program once the leases of those are over who still had one
// when the others left.
func TestSharedKeyExpiresSoonAfterItsLeases(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		long := harness.AcquireRead(t, b.Manager, "key", time.Hour)
		harness.AcquireRead(t, b.Manager, "key", 10*time.Second)
		require.NoError(t, long.Unlock())
		time.Sleep(9900 * time.Millisecond)
		require.False(t, b.Client.SetNX(ctx, "key", "another program", time.Minute).Val())
		time.Sleep(400 * time.Millisecond)
		require.True(t, b.Client.SetNX(ctx, "key", "another program", time.Minute).Val())
	})
}

// A writer that has died in the line keeps nobody out who does not wait.
func TestTryRLockPassesADeadWaiter(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		harness.AcquireRead(t, b.Manager, "key", time.Hour)
		other := b.Another(t)
		other.Manager.Lock(ctx, "key", time.Hour)
		synctest.Wait()
		_, err := b.Manager.TryRLock(ctx, "key", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		other.Deafen()
		time.Sleep(time.Millisecond)
		l, err := b.Manager.TryRLock(ctx, "key", time.Minute)
		require.NoError(t, err)
		require.NoError(t, l.Unlock())
	})
}

// Whoever does not get a key is told that readers hold it, and nobody that their key, which
// lasts a little longer than they do, is held by a stranger.
func TestReadersAreNotReportedAsAForeignHolder(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		harness.AcquireRead(t, b.Manager, "key", 10*time.Second)
		other := b.Another(t).Manager
		for range 3 {
			_, err := other.TryLock(ctx, "key", time.Minute)
			var held *redislock.HeldError
			require.ErrorAs(t, err, &held)
			require.Equal(t, redislock.Shared, held.Info.Mode)
			require.Len(t, held.Info.Holders, 1)
			require.Equal(t, "me", held.Info.Holders[0].Owner)
		}
		time.Sleep(10 * time.Second)
		info, err := other.Inspect(ctx, "key")
		require.NoError(t, err)
		require.True(t, info.Free, "%+v", info)
		require.Empty(t, info.Holders)
	})
}

// A key whose time to live was taken off is a reader's without end, as it was a writer's.
func TestDowngradeWithoutTTL(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		require.True(t, b.Client.Persist(ctx, "key").Val())
		require.NoError(t, l.Downgrade(ctx))
		require.NoError(t, l.Unlock())
		require.Equal(t, []string{protocol.FenceKey}, b.Keys())
	})
}

// G14: whatever happens to connections while modes change, a writer is alone; and nothing is
// left when all is over, nor counted.
func TestModeChangesThroughFaults(t *testing.T) {
	harness.SkipIfShort(t)
	for seed := range uint64(harness.Rounds(3)) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			processes := []*harness.Bubble{b, b.Another(t), b.Another(t)}
			var callers, faults sync.WaitGroup
			var mu sync.Mutex
			var holdings []harness.Holding
			end := time.Now().Add(20 * time.Second)
			for i := range 9 {
				m, random := processes[i%3].Manager, rand.New(rand.NewPCG(seed, uint64(i)))
				note := func(l *redislock.Lock, mode redislock.Mode, token int64, from, to time.Time) {
					if valid := l.ValidUntil(); valid.Before(to) {
						to = valid
					}
					mu.Lock()
					holdings = append(holdings, harness.Holding{Mode: mode, Weight: 1, Token: token, From: from, To: to})
					mu.Unlock()
				}
				within := func() (context.Context, context.CancelFunc) {
					return context.WithTimeout(ctx, time.Duration(1+random.IntN(3000))*time.Millisecond)
				}
				callers.Go(func() {
					for time.Now().Before(end) {
						lock := m.Lock
						if random.IntN(2) == 0 {
							lock = m.RLock
						}
						c, cancel := within()
						l := lock(c, "key", time.Duration(1+random.IntN(3))*time.Second, redislock.WithAutoRenew(time.Minute))
						err := l.Wait().Err
						cancel()
						if err != nil {
							continue
						}
						for range 1 + random.IntN(4) {
							mode, token, from := l.Mode(), l.Token(), time.Now()
							time.Sleep(time.Duration(random.IntN(50)) * time.Millisecond)
							to := time.Now()
							note(l, mode, token, from, to)
							c, cancel := within()
							if mode == redislock.Exclusive {
								err = l.Downgrade(c)
							} else {
								err = l.TryUpgrade(c)
							}
							cancel()
							if err != nil {
								break
							}
						}
						_ = l.Unlock()
					}
				})
			}
			random := rand.New(rand.NewPCG(seed, 100))
			faults.Go(func() {
				for time.Now().Before(end) {
					time.Sleep(time.Duration(random.IntN(500)) * time.Millisecond)
					processes[random.IntN(3)].SilenceNow()
				}
			})
			callers.Wait()
			faults.Wait()
			harness.RequireCompatible(t, holdings, 5)
			require.Greater(t, len(holdings), 5)
			harness.RequireAllOver(t, processes, seed)
		})
	}
}

// A connection that goes silent as a mode is changed costs no lock that is renewed.
func TestModeChangeOverAStalledConnection(t *testing.T) {
	harness.SkipIfShort(t)
	harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", 2*time.Second, redislock.WithAutoRenew(redislock.UntilUnlock))
		for range 5 {
			for _, convert := range []func(context.Context) error{l.Downgrade, l.TryUpgrade} {
				b.Silence()
				start := time.Now()
				require.NoError(t, convert(ctx))
				require.Less(t, time.Since(start), 2*time.Second, "it has waited for the client")
				time.Sleep(3 * time.Second)
				require.NoError(t, l.Err())
			}
		}
		require.NoError(t, l.Unlock())
	})
}

// Close does not wait for a Redis that does not answer, whatever was asked of it.
func TestCloseWhileModeAndLimitChange(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		writer, reader := harness.Acquire(t, other.Manager, "key", time.Minute), harness.AcquireRead(t, other.Manager, "other", time.Minute)
		other.Frozen.Store(true)
		var calls sync.WaitGroup
		calls.Go(func() { _ = writer.Downgrade(ctx) })
		calls.Go(func() { _ = reader.TryUpgrade(ctx) })
		calls.Go(func() { _ = other.Manager.Semaphore("third", 3).SetLimit(ctx, 2) })
		time.Sleep(10 * time.Millisecond)
		start := time.Now()
		_ = other.Manager.Close()
		require.LessOrEqual(t, time.Since(start), 2*time.Second)
		_ = writer.Unlock()
		require.LessOrEqual(t, time.Since(start), 13*time.Second)
		calls.Wait()
		require.LessOrEqual(t, time.Since(start), time.Minute)
		other.Frozen.Store(false)
		s := other.Manager.Stats()
		require.Zero(t, s.Waiting, "%+v", s)
	})
}

// A reader that died while waiting is not let in, as it would block the key for its whole lease.
func TestDeadReaderIsNotAdmitted(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.AcquireRead(t, b.Manager, "key", time.Hour)
		impatient, leave := context.WithCancel(ctx)
		b.Manager.Lock(impatient, "key", time.Hour)
		synctest.Wait()
		other := b.Another(t)
		other.Manager.RLock(ctx, "key", time.Hour)
		synctest.Wait()
		other.Deafen()
		time.Sleep(time.Millisecond) // until Redis has noticed
		leave()
		time.Sleep(time.Millisecond)
		require.NoError(t, holder.Unlock())
		l, err := b.Manager.TryLock(ctx, "key", time.Minute)
		require.NoError(t, err)
		require.NoError(t, l.Unlock())
	})
}

// A handle names the lock as it is, and nobody has one of a lock that is about to be another.
func TestNoHandleDuringAModeChange(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		b.Delay.Store(int64(time.Second))
		var call sync.WaitGroup
		call.Go(func() { _ = l.Downgrade(ctx) })
		time.Sleep(time.Millisecond)
		require.Empty(t, l.Handle())
		require.ErrorIs(t, l.Detach(), redislock.ErrInvalidArgument)
		call.Wait()
		require.NoError(t, l.Unlock())
	})
}

// A late request may leave a reader in the queue although it holds the key. It keeps its lease, and counts once.
func TestReaderThatIsAdmittedTwiceCountsOnce(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other, queue := b.Another(t), protocol.KeysOf("key").Queue
		writer := harness.Acquire(t, other.Manager, "key", time.Minute)
		first := b.Manager.RLock(ctx, "key", time.Minute)
		synctest.Wait()
		place := other.Client.ZRangeWithScores(ctx, queue, 0, -1).Val()
		require.Len(t, place, 1)
		require.NoError(t, writer.Unlock())
		require.NoError(t, first.Wait().Err)
		require.NoError(t, first.Extend(ctx, time.Hour))
		require.NoError(t, other.Client.ZAdd(ctx, queue, place...).Err())

		second := other.Manager.RLock(ctx, "key", time.Minute)
		require.NoError(t, second.Wait().Err)
		require.NoError(t, second.Unlock())
		time.Sleep(2 * time.Minute)
		_, err := other.Manager.TryLock(ctx, "key", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired, "the extended lease was cut short")
		require.NoError(t, first.Unlock())
		require.False(t, b.Server.Exists("key"))
	})
}
