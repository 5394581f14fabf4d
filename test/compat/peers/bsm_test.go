package peers

import (
	"context"
	"strings"
	"testing"
	"time"

	bsm "github.com/bsm/redislock"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

func (w *world) obtain(opt *bsm.Options) (*bsm.Lock, error) {
	return bsm.New(w.client).Obtain(w.ctx, key, ttl, opt)
}

func (w *world) obtained(opt *bsm.Options) *bsm.Lock {
	w.t.Helper()
	lock, err := w.obtain(opt)
	require.NoError(w.t, err)
	return lock
}

var retrying = &bsm.Options{RetryStrategy: bsm.LinearBackoff(ttl)}

// untilRefused returns a context that ends when bsm is about to pause, and so never in the middle of a request.
func (w *world) untilRefused() (context.Context, *bsm.Options) {
	ctx, cancel := context.WithCancel(w.ctx)
	w.t.Cleanup(cancel)
	return ctx, &bsm.Options{RetryStrategy: onPause(cancel)}
}

type onPause func()

func (f onPause) NextBackoff() time.Duration {
	f()
	return ttl
}

var bsmRows = rows{
	"redislock.New(client)": func(t *testing.T, w *world) {
		theirs := w.obtained(nil)
		require.ErrorIs(t, w.try(w.locks), redislock.ErrNotAcquired)
		require.NoError(t, theirs.Release(w.ctx))
		shutdownEndsWaits(t, w)
	},
	"locker.Obtain(ctx, key, ttl, nil)": func(t *testing.T, w *world) {
		w.freeWithALine()
		require.NoError(t, w.obtained(nil).Release(w.ctx))
		require.ErrorIs(t, w.try(w.locks), redislock.ErrNotAcquired)
		require.ErrorIs(t, errOf(w.obtain(nil)), bsm.ErrNotObtained, "the try has served the waiter")
	},
	"Obtain with a RetryStrategy": func(t *testing.T, w *world) {
		const short = time.Second
		w.obtained(nil)
		ours := w.locks.Lock(w.ctx, key, short)
		require.ErrorIs(t, errOf(bsm.Obtain(w.ctx, w.client, key, short, retrying)), context.DeadlineExceeded)
		require.ErrorIs(t, errOf(w.locks.Acquire(w.ctx, key, short, redislock.WithWaitTimeout(short))), redislock.ErrNotAcquired)
		select {
		case <-ours.Settled():
			require.FailNow(t, "the wait has ended", "%v", ours.Wait().Err)
		default:
		}
	},
	"locker.ObtainMulti(ctx, keys, ttl, opt)": func(t *testing.T, w *world) {
		keys := []string{"other", key}
		theirs := w.obtained(nil)
		require.ErrorIs(t, errOf(bsm.ObtainMulti(w.ctx, w.client, keys, ttl, nil)), bsm.ErrNotObtained)
		require.ErrorIs(t, errOf(w.locks.TryLockAll(w.ctx, keys, ttl)), redislock.ErrNotAcquired)
		w.eventually(func() bool { return !w.exists("other") })
		require.ErrorIs(t, errOf(w.locks.TryLockAll(w.ctx, keys, ttl, redislock.WithValue("token"))), redislock.ErrInvalidArgument)
		all := w.locks.LockAll(w.ctx, keys, ttl)
		require.NoError(t, theirs.Release(w.ctx))
		w.granted(all)
		require.ErrorIs(t, errOf(bsm.ObtainMulti(w.ctx, w.client, keys[:1], ttl, nil)), bsm.ErrNotObtained)
		require.NoError(t, all.Unlock())
		require.NoError(t, errOf(w.locks.TryLockAll(w.ctx, keys, ttl)))
		require.ErrorIs(t, errOf(w.obtain(nil)), bsm.ErrNotObtained)
	},
	"lock.Release(ctx)": func(t *testing.T, w *world) {
		theirs := w.obtained(nil)
		require.ErrorIs(t, theirs.Release(w.ended()), context.Canceled)
		require.NoError(t, theirs.Release(w.ctx))
		releaseOutlivesItsContext(t, w)
	},
	"lock.Refresh(ctx, ttl, nil)": func(t *testing.T, w *world) {
		theirs := w.obtained(nil)
		require.NoError(t, theirs.Refresh(w.ctx, ttl/2, nil))
		w.leaseIs(ttl / 2)
		require.NoError(t, theirs.Release(w.ctx))
		extendNeverShortens(t, w)
	},
	"lock.TTL(ctx)": func(t *testing.T, w *world) {
		theirs := w.obtained(nil)
		left, err := theirs.TTL(w.ctx)
		require.NoError(t, err)
		require.InDelta(t, ttl, left, float64(within))
		require.NoError(t, theirs.Release(w.ctx))
		left, err = theirs.TTL(w.ctx)
		require.NoError(t, err)
		require.Zero(t, left)

		ours, err := w.locks.Acquire(w.ctx, key, 100*time.Hour)
		require.NoError(t, err)
		require.InDelta(t, 99*time.Hour, time.Until(ours.ValidUntil()), float64(within))
		require.NoError(t, ours.Unlock())
		require.Error(t, ours.Err())
		require.Positive(t, time.Until(ours.ValidUntil()))
	},
	"lock.Token(), a random string": func(t *testing.T, w *world) {
		theirs := w.obtained(nil)
		require.Equal(t, w.value(), theirs.Token())
		require.NoError(t, theirs.Release(w.ctx))
		first := w.hold()
		require.Equal(t, w.value(), first.Value())
		require.NoError(t, first.Unlock())
		require.Greater(t, w.hold().Token(), first.Token())
	},
	"Options.Metadata": func(t *testing.T, w *world) {
		theirs := w.obtained(&bsm.Options{Token: "token", Metadata: "job=7"})
		stored := w.value()
		require.NoError(t, theirs.Release(w.ctx))
		note := redislock.WithNote(map[string]string{"job": "7"})
		require.ErrorIs(t, w.try(w.locks, note, redislock.WithValue("token")), redislock.ErrInvalidArgument)
		require.ErrorIs(t, w.try(w.locks, redislock.WithNote(map[string]string{"a": strings.Repeat("x", 512)})), redislock.ErrInvalidArgument)
		ours := w.hold(redislock.WithValue("token" + "job=7"))
		require.Equal(t, stored, w.value())
		require.NoError(t, ours.Unlock())
		w.hold(note)
		w.eventually(func() bool {
			info, _ := w.locks.Inspect(w.ctx, key)
			return len(info.Holders) == 1 && info.Holders[0].Note["job"] == "7"
		})
	},
	"Options.Token": func(t *testing.T, w *world) {
		w.obtained(&bsm.Options{Token: "pod-1"})
		require.NoError(t, w.obtained(&bsm.Options{Token: "pod-1"}).Release(w.ctx))
		same := redislock.WithValue("pod-1")
		w.hold(same)
		require.ErrorIs(t, w.try(w.manager(), same), redislock.ErrNotAcquired)
		require.ErrorIs(t, w.try(w.locks, same), redislock.ErrNotAcquired)
		require.ErrorIs(t, errOf(w.locks.Acquire(w.ctx, key, ttl, same)), redislock.ErrInvalidArgument)
	},
	"Obtain with a known Token, only to Release": func(t *testing.T, w *world) {
		w.obtained(&bsm.Options{Token: "pod-1", Metadata: "job=7"})
		require.ErrorIs(t, w.locks.ReleaseValue(w.ctx, key, "pod-1"), redislock.ErrNotHeld)
		require.NoError(t, w.locks.ReleaseValue(w.ctx, key, "pod-1"+"job=7"))
		w.hold(redislock.WithValue("pod-2"))
		require.NoError(t, w.obtained(&bsm.Options{Token: "pod-2"}).Release(w.ctx))
		require.False(t, w.exists(key))
	},
	"redislock.ErrNotObtained from Obtain": func(t *testing.T, w *world) {
		w.obtained(nil)
		require.True(t, errOf(w.obtain(nil)) == bsm.ErrNotObtained)
		err := w.try(w.locks)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.False(t, err == redislock.ErrNotAcquired)

		ctx, opt := w.untilRefused()
		err = errOf(bsm.Obtain(ctx, w.client, key, ttl, opt))
		require.ErrorIs(t, err, bsm.ErrNotObtained)
		require.ErrorIs(t, err, context.Canceled)
		err = errOf(w.locks.Acquire(w.shortly(), key, ttl))
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.ErrorIs(t, err, context.DeadlineExceeded)
	},
	"redislock.ErrNotObtained from Refresh": func(t *testing.T, w *world) {
		theirs := w.obtained(nil)
		w.expire()
		require.ErrorIs(t, theirs.Refresh(w.ctx, ttl, nil), bsm.ErrNotObtained)
		ours := w.hold()
		w.expire()
		err := ours.Extend(w.ctx, 2*ttl)
		require.ErrorIs(t, err, redislock.ErrNotHeld)
		require.ErrorIs(t, err, redislock.ErrLost)
		require.NotErrorIs(t, err, redislock.ErrNotAcquired)
	},
	"redislock.ErrLockNotHeld": func(t *testing.T, w *world) {
		theirs := w.obtained(nil)
		require.NoError(t, theirs.Release(w.ctx))
		require.ErrorIs(t, theirs.Release(w.ctx), bsm.ErrLockNotHeld)
		released := w.hold()
		require.NoError(t, released.Unlock())
		require.ErrorIs(t, released.Unlock(), redislock.ErrNotHeld)
		require.NotErrorIs(t, released.Unlock(), redislock.ErrLost)
		lost := w.hold()
		w.expire()
		err := lost.Unlock()
		require.ErrorIs(t, err, redislock.ErrNotHeld)
		require.ErrorIs(t, err, redislock.ErrLost)
	},
}

// bsm/redislock takes a key whose value begins with the token that it was given.
func TestAShortTokenOfBsmStealsALock(t *testing.T) {
	w := newWorld(t)
	reader, err := w.locks.TryRLock(w.ctx, key, ttl)
	require.NoError(t, err)
	require.ErrorIs(t, errOf(w.obtain(nil)), bsm.ErrNotObtained)
	theirs := w.obtained(&bsm.Options{Token: "S"})
	require.ErrorIs(t, reader.Unlock(), redislock.ErrLost)
	require.NoError(t, theirs.Release(w.ctx))
}

func TestTheLibrarysOwnPrefixIsRefused(t *testing.T) {
	w := newWorld(t)
	require.NoError(t, errOf(bsm.Obtain(w.ctx, w.client, "redislock:old", ttl, nil)))
	require.ErrorIs(t, errOf(w.locks.TryLock(w.ctx, "redislock:new", ttl)), redislock.ErrInvalidArgument)
}
