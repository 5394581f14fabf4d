package events

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestStealJumpsTheQueue(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		thief := b.Another(t)
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		next := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Minute)
		for _, acquires := range []func(id string) (*redislock.Lock, error){
			func(id string) (*redislock.Lock, error) {
				return thief.Manager.Acquire(ctx, "key", time.Second, redislock.WithSteal(id))
			},
			func(id string) (*redislock.Lock, error) {
				return thief.Manager.TryLock(ctx, "key", time.Second, redislock.WithSteal(id))
			},
		} {
			stolen, err := acquires(harness.ManagerID(l))
			require.NoError(t, err)
			synctest.Wait()
			harness.RequireBroken(t, l)
			require.False(t, harness.IsClosed(next.Settled()))
			require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
			require.Greater(t, stolen.Token(), l.Token())
			l = stolen
		}
		start := time.Now()
		thief.Frozen.Store(true) // those who wait know of the new lease, which is short
		require.NoError(t, next.Wait().Err)
		require.Less(t, time.Since(start), 3*time.Second)
		thief.Frozen.Store(false)
		time.Sleep(time.Minute)

		// The holder that was seen has gone: it is as any other call.
		late := thief.Manager.Lock(ctx, "key", time.Hour, redislock.WithSteal(harness.ManagerID(l)))
		_, err := thief.Manager.TryLock(ctx, "key", time.Hour, redislock.WithSteal(harness.ManagerID(l)))
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		synctest.Wait()
		require.False(t, harness.IsClosed(late.Settled()))
		require.NoError(t, next.Err())
		require.NoError(t, next.Unlock())
		harness.Serve(t, late)
	})
}

func TestStealAppliesOnlyToExclusiveLocks(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, steal := b.Manager, redislock.WithSteal("0123456789ab")
		_, permits := m.Semaphore("key", 2).Acquire(ctx, 1, time.Hour, steal)
		_, resumed := m.Resume(ctx, protocol.Handle{Name: "key", Value: "value"}.String(), time.Hour, steal)
		for name, err := range map[string]error{
			"reader":  m.RLock(ctx, "key", time.Hour, steal).Wait().Err,
			"permits": permits,
			"several": m.LockAll(ctx, []string{"key"}, time.Hour, steal).Wait().Err,
			"leader":  m.Lead(ctx, "key", time.Hour, func(context.Context) error { return nil }, steal),
			"resumed": resumed,
			"value":   m.Lock(ctx, "key", time.Hour, steal, redislock.WithValue("value")).Wait().Err,
			"chosen":  m.Lock(ctx, "key", time.Hour, redislock.WithSteal("chosen")).Wait().Err,
		} {
			require.ErrorIs(t, err, redislock.ErrInvalidArgument, name)
		}
		reader := m.RLock(ctx, "key", time.Hour)
		require.NoError(t, reader.Wait().Err)
		err := m.Lock(ctx, "key", time.Hour, redislock.WithSteal(harness.ManagerID(reader))).Wait().Err
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.NoError(t, reader.Extend(ctx, time.Hour))
		require.NoError(t, reader.Unlock())
	})
}

// A thief who gives up in the middle leaves the key to the line.
func TestCancelledSteal(t *testing.T) {
	harness.SkipIfShort(t)
	for _, after := range []int{0, 1, 2, 3, 4, 5, 6} {
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				thief := b.Another(t)
				l := harness.Acquire(t, b.Manager, "key", time.Hour)
				next := b.Manager.Lock(ctx, "key", time.Hour)
				time.Sleep(time.Minute)
				thief.Delay.Store(int64(10 * time.Millisecond))
				short, cancel := context.WithTimeout(ctx, time.Duration(after)*10*time.Millisecond+time.Millisecond)
				defer cancel()
				stolen, err := thief.Manager.Acquire(short, "key", time.Hour, redislock.WithSteal(harness.ManagerID(l)))
				if err == nil {
					require.NoError(t, stolen.Unlock())
				}
				time.Sleep(100 * time.Millisecond)
				if l.Err() == nil {
					require.NoError(t, l.Unlock())
				}
				synctest.Wait()
				require.True(t, harness.IsClosed(next.Settled()))
				harness.Serve(t, next)
				thief.Delay.Store(0)
				time.Sleep(time.Minute)
			})
		})
	}
}

// The holder unlocks as soon as it is told, and the thief is farther from Redis.
func TestStealLeavesNoGapForAWaiter(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		thief := b.Another(t)
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		next := b.Another(t).Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		go func() {
			<-l.Done()
			_ = l.Unlock()
		}()
		thief.Delay.Store(int64(10 * time.Millisecond))
		stolen, err := thief.Manager.TryLock(ctx, "key", time.Hour, redislock.WithSteal(harness.ManagerID(l)))
		require.NoError(t, err)
		require.False(t, harness.IsClosed(next.Settled()))
		require.NoError(t, stolen.Unlock())
		harness.Serve(t, next)
		thief.Delay.Store(0)
		time.Sleep(time.Minute)
	})
}

// A thief whose holder has gone is an ordinary waiter, ahead of those who called after it.
func TestStealKeepsItsPositionIfTheHolderChanged(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		served := harness.Turns{T: t}
		served.Add(0, b.Manager.Lock(ctx, "key", time.Hour))
		served.Add(1, b.Manager.Lock(ctx, "key", time.Hour, redislock.WithSteal("0123456789ab")))
		served.Add(2, b.Manager.Lock(ctx, "key", time.Hour))
		time.Sleep(time.Second)
		require.Equal(t, 3, harness.Waiters(t, b.Client, "key"))
		require.NoError(t, l.Unlock())
		served.RequireInOrder()
	})
}

// The holder unlocks after the thief has found it.
func TestStealTakesAKeyThatHasJustComeFree(t *testing.T) {
	harness.InBubbleWithDelays(t, new(harness.Bubble), func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
		l := harness.Acquire(t, b.Another(t).Manager, "key", time.Hour)
		deliver := d.HoldRequest("redislock:broken:")
		time.AfterFunc(10*time.Millisecond, func() {
			_ = l.Unlock()
			deliver()
		})
		_, err := b.Manager.TryLock(ctx, "key", time.Hour, redislock.WithSteal(harness.ManagerID(l)))
		require.NoError(t, err)
		require.ErrorIs(t, l.Err(), redislock.ErrReleased)
	})
}
