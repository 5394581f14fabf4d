package peers

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/redis/rueidis/rueidislock"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// starves keeps a line on the key for ten turns. try, which polls all the while, never finds the key free.
func (w *world) starves(try func() error) {
	managers := []*redislock.LockManager{w.manager(), w.locks}
	holder := w.hold()
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for assert.Error(w.t, try()) {
			select {
			case <-stop:
				return
			default:
			}
		}
	}()
	for turn := range 10 {
		next := w.waiter(managers[turn%2])
		w.eventually(func() bool { return len(w.listeners()) >= min(turn+1, 2) })
		require.NoError(w.t, holder.Unlock())
		w.granted(next)
		holder = next
	}
	close(stop)
	<-stopped
	require.NoError(w.t, holder.Unlock())
}

// shares lets polling managers and an old instance ask for the key without a pause, until each side has had three turns
// after the other. They exclude each other. How even the shares are is for the program in rollout to measure.
func (w *world) shares(open func(...redislock.Option) *redislock.LockManager, old func() (release func(), err error)) {
	ctx, stop := context.WithTimeout(w.ctx, 4*within)
	defer stop()
	var holders, last, changes atomic.Int32
	work := func(side int32) {
		assert.EqualValues(w.t, 1, holders.Add(1), "holders")
		if last.Swap(side) != side && changes.Add(1) > 6 {
			stop()
		}
		time.Sleep(2 * time.Millisecond)
		holders.Add(-1)
	}
	var wg sync.WaitGroup
	for range 3 {
		m := open(redislock.WithPolling(10 * time.Millisecond))
		wg.Go(func() {
			for ctx.Err() == nil {
				if lock, err := m.Acquire(ctx, key, ttl); err == nil {
					work(1)
					assert.NoError(w.t, lock.Unlock())
				}
			}
		})
	}
	for ; ctx.Err() == nil; time.Sleep(brief) {
		if release, err := old(); err == nil {
			work(2)
			release()
		}
	}
	wg.Wait()
	require.Greater(w.t, changes.Load(), int32(6))
}

func once(m *redsync.Mutex) func() (func(), error) {
	return func() (func(), error) { return func() { m.Unlock() }, m.TryLock() }
}

var fleetRows = rows{
	"SET NX": func(t *testing.T, w *world) {
		w.starves(w.setNX)
		w.shares(w.manager, func() (func(), error) { return func() { w.compareAndDelete() }, w.setNX() })
		w.hold()
		require.False(t, w.compareAndDelete())
		require.NoError(t, w.client.Del(w.ctx, key).Err())
		require.NoError(t, w.setNX(), "beside the holder")
	},
	"redsync, with one Redis": func(t *testing.T, w *world) {
		w.starves(w.mutex().TryLock)
		m := w.locked()
		waiter := w.waiter(w.locks)
		w.unlock(m)
		w.granted(waiter)
		require.NoError(t, waiter.Unlock())
		w.shares(w.manager, once(m))
	},
	"redsync, with several": func(t *testing.T, w *world) {
		clients, locks := w.quorum()
		ours, err := locks.Acquire(w.ctx, key, ttl)
		require.NoError(t, err)
		m := mutexOn(clients)
		require.Error(t, m.TryLock())
		require.NoError(t, ours.Unlock())
		require.NoError(t, m.Lock())
		require.ErrorIs(t, w.try(locks), redislock.ErrNotAcquired)
		w.unlock(m)
		w.shares(func(opts ...redislock.Option) *redislock.LockManager { return w.managerOn(clients, opts...) }, once(m))
	},
	"bsm/redislock": func(t *testing.T, w *world) {
		w.starves(func() error { return errOf(w.obtain(nil)) })
		theirs := w.obtained(nil)
		waiter := w.waiter(w.locks)
		require.NoError(t, theirs.Release(w.ctx))
		w.granted(waiter)
		require.NoError(t, waiter.Unlock())
		w.shares(w.manager, func() (func(), error) {
			theirs, err := w.obtain(nil)
			return func() { assert.NoError(t, theirs.Release(w.ctx)) }, err
		})
	},
	"rueidislock": func(t *testing.T, w *world) {
		_, release := w.take(w.ctx, w.locker(rueidislock.LockerOption{}))
		require.NoError(t, w.try(w.locks), "both hold the name")
		release()
		locker, locks := w.oneKey()
		require.NoError(t, w.try(locks))
		require.ErrorIs(t, tryWith(w.ctx, locker), rueidislock.ErrNotLocked)
	},
}

// Polling managers and those in line share a key, so a team can drop the option one instance at a time.
func TestRolloutFromPollingToQueueing(t *testing.T) {
	w := newWorld(t)
	polls := w.manager(redislock.WithPolling(100 * time.Millisecond))
	first, err := polls.Acquire(w.ctx, key, ttl)
	require.NoError(t, err)
	second := w.waiter(w.locks)
	require.NoError(t, first.Unlock())
	w.granted(second)
	require.ErrorIs(t, w.try(polls), redislock.ErrNotAcquired)
	third := polls.Lock(w.ctx, key, ttl)
	require.NoError(t, second.Unlock())
	w.granted(third)
	require.Less(t, first.Token(), second.Token())
	require.Less(t, second.Token(), third.Token())
}

// withBoth runs fn under both the old lock and the new one.
func withBoth(ctx context.Context, old *redsync.Mutex, locks redislock.Doer, fn func(context.Context) error) error {
	if err := old.LockContext(ctx); err != nil {
		return err
	}
	defer old.Unlock()
	return locks.Do(ctx, "new:"+old.Name(), 10*time.Second, fn)
}

// meet runs callers of the numbered releases side by side. They exclude each other, and each is served.
func meet(releases ...int) func(*testing.T, *world) {
	return func(t *testing.T, w *world) {
		var inside atomic.Int32
		work := func(context.Context) error {
			assert.EqualValues(t, 1, inside.Add(1), "holders")
			time.Sleep(2 * time.Millisecond)
			inside.Add(-1)
			return nil
		}
		call := func(release int) error {
			old := w.mutex(redsync.WithTries(math.MaxInt), redsync.WithRetryDelay(time.Millisecond))
			switch release {
			case 2:
				return withBoth(w.ctx, old, w.locks, work)
			case 3:
				return w.locks.Do(w.ctx, "new:"+key, ttl, work)
			}
			if err := old.Lock(); err != nil {
				return err
			}
			defer old.Unlock()
			return work(w.ctx)
		}
		var wg sync.WaitGroup
		for _, release := range releases {
			for range 3 {
				wg.Go(func() {
					for range 5 {
						assert.NoError(t, call(release))
					}
				})
			}
		}
		wg.Wait()
	}
}

var releaseRows = rows{"1": meet(1), "2": meet(1, 2), "3": meet(2, 3)}
