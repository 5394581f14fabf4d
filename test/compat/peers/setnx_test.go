package peers

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
)

const ownValue = "own code"

// setNX takes the key as a hand-written lock does.
func (w *world) setNX() error {
	ok, err := w.client.SetNX(w.ctx, key, ownValue, ttl).Result()
	if err == nil && !ok {
		return errors.New("the key is taken")
	}
	return err
}

// compareAndDelete releases what setNX has taken, and reports whether it was still held.
func (w *world) compareAndDelete() bool {
	const script = `return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0`
	deleted, err := w.client.Eval(w.ctx, script, []string{key}, ownValue).Bool()
	require.NoError(w.t, err)
	return deleted
}

var setNXRows = rows{
	"SetNX(ctx, key, value, ttl)": func(t *testing.T, w *world) {
		require.NoError(t, w.setNX())
		require.ErrorIs(t, w.try(w.locks), redislock.ErrNotAcquired)
		require.True(t, w.compareAndDelete())
		require.ErrorIs(t, errOf(w.locks.TryLock(w.ctx, key, 0)), redislock.ErrInvalidArgument)
		require.NoError(t, w.try(w.locks, redislock.WithValue("chosen")))
		require.Equal(t, "chosen", w.value())
		require.Error(t, w.setNX())
	},
	"SetNX in a loop": func(t *testing.T, w *world) {
		require.NoError(t, w.setNX())
		require.ErrorIs(t, errOf(w.locks.Acquire(w.shortly(), key, ttl)), context.DeadlineExceeded)
		require.ErrorIs(t, errOf(w.locks.Acquire(w.ctx, key, ttl, redislock.WithWaitTimeout(brief))), redislock.ErrNotAcquired)
		waiter := w.waiter(w.locks)
		require.True(t, w.compareAndDelete())
		w.granted(waiter)
	},
	"a script that compares and deletes": func(t *testing.T, w *world) {
		require.NoError(t, w.hold().Unlock())
		require.False(t, w.exists(key))
		late := w.hold()
		w.expire()
		require.NoError(t, w.setNX())
		require.ErrorIs(t, late.Unlock(), redislock.ErrLost)
		require.Equal(t, ownValue, w.value())
	},
	"Del(ctx, key), without an owner": func(t *testing.T, w *world) {
		lock, elsewhere := w.hold(), w.manager()
		require.ErrorIs(t, elsewhere.ReleaseValue(w.ctx, key, ownValue), redislock.ErrNotHeld)
		require.True(t, w.exists(key))
		require.NoError(t, elsewhere.ReleaseValue(w.ctx, key, lock.Value()))
		require.False(t, w.exists(key))
	},
	"acquiring again to extend": func(t *testing.T, w *world) {
		same := redislock.WithValue("chosen")
		lock := w.hold(same)
		require.ErrorIs(t, w.try(w.locks, same), redislock.ErrNotAcquired)
		require.ErrorIs(t, w.try(w.manager(), same), redislock.ErrNotAcquired)
		require.NoError(t, lock.Extend(w.ctx, 2*ttl))
		w.leaseIs(2 * ttl)
	},
	"a key that is left to expire": func(t *testing.T, w *world) {
		require.NoError(t, w.hold(redislock.WithMinHold(ttl)).Unlock())
		require.NoError(t, w.locks.Shutdown(w.ctx))
		require.Error(t, w.setNX())
		w.leaseIs(ttl)

		var log adaptertest.Transcript
		locks := w.manager(redislock.WithLogger(log.Logger()))
		w.eventually(func() bool { return errOf(locks.TryLock(w.ctx, "brief", brief)) == nil }) // a stall may outlast the lease
		log.Await(t, "lock lost")
		require.NoError(t, errOf(locks.TryLock(w.ctx, "long", ttl)))
		require.ErrorIs(t, locks.Shutdown(w.shortly()), context.DeadlineExceeded)
	},
}
