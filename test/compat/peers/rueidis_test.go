package peers

import (
	"context"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// locker fills in the server, a long validity, and patience.
func (w *world) locker(option rueidislock.LockerOption) rueidislock.Locker {
	w.t.Helper()
	option.ClientOption = rueidis.ClientOption{InitAddress: []string{w.server.Addr}, ConnWriteTimeout: within}
	option.KeyValidity, option.TryNextAfter = ttl, within
	locker, err := rueidislock.NewLocker(option)
	require.NoError(w.t, err)
	w.t.Cleanup(locker.Close)
	return locker
}

// oneKey returns a locker and a manager that use the same key for a name.
func (w *world) oneKey() (rueidislock.Locker, *redislock.LockManager) {
	return w.locker(rueidislock.LockerOption{KeyMajority: 1}), w.manager(redislock.WithPrefix("rueidislock:0:"))
}

const firstKey = "rueidislock:0:" + key

// take locks the name until the test ends, or until release is called.
func (w *world) take(ctx context.Context, locker rueidislock.Locker) (held context.Context, release func()) {
	w.t.Helper()
	held, release, err := locker.WithContext(ctx, key)
	require.NoError(w.t, err)
	w.t.Cleanup(release)
	return held, release
}

func tryWith(ctx context.Context, locker rueidislock.Locker) error {
	_, release, err := locker.TryWithContext(ctx, key)
	if err == nil {
		release()
	}
	return err
}

var rueidisRows = rows{
	"rueidislock.NewLocker(option)": func(t *testing.T, w *world) {
		locker, locks := w.oneKey() // each with a client of its own kind
		w.take(w.ctx, locker)
		require.ErrorIs(t, w.try(locks), redislock.ErrNotAcquired)
	},
	"option.KeyValidity, ExtendInterval": func(t *testing.T, w *world) {
		w.take(w.ctx, w.locker(rueidislock.LockerOption{ExtendInterval: brief}))
		first := w.client.PExpireTime(w.ctx, firstKey).Val()
		w.eventually(func() bool { return w.client.PExpireTime(w.ctx, firstKey).Val() > first })

		const short = 9 * time.Second
		plain, err := w.locks.Acquire(w.ctx, "plain", short)
		require.NoError(t, err)
		renewed, err := w.locks.Acquire(w.ctx, key, short, redislock.WithAutoRenew(redislock.UntilUnlock))
		require.NoError(t, err)
		plainEnd, renewedEnd := plain.ValidUntil(), renewed.ValidUntil()
		w.eventually(func() bool { return renewed.ValidUntil().After(renewedEnd) })
		require.Equal(t, plainEnd, plain.ValidUntil())
	},
	"ctx, cancel, err := locker.WithContext(ctx, name)": func(t *testing.T, w *world) {
		locker, locks := w.oneKey()
		ctx, end := context.WithCancel(w.ctx)
		w.take(ctx, locker)
		end()
		w.eventually(func() bool { return !w.exists(firstKey) })

		ctx, end = context.WithCancel(w.ctx)
		lock, err := locks.Acquire(ctx, key, ttl)
		require.NoError(t, err)
		_, cancel := lock.Context(ctx)
		cancel()
		end()
		require.ErrorIs(t, tryWith(w.ctx, locker), rueidislock.ErrNotLocked)
		require.NoError(t, lock.Unlock())
		require.NoError(t, locks.Do(w.ctx, key, ttl, func(context.Context) error {
			require.ErrorIs(t, tryWith(w.ctx, locker), rueidislock.ErrNotLocked)
			return nil
		}))
		require.NoError(t, tryWith(w.ctx, locker))
	},
	"locker.TryWithContext(ctx, name)": func(t *testing.T, w *world) {
		locker, locks := w.oneKey()
		_, release, err := locker.TryWithContext(w.ctx, key)
		require.NoError(t, err)
		for _, free := range []bool{false, true} {
			ran, err := locks.TryDo(w.ctx, key, ttl, func(context.Context) error { return nil })
			require.NoError(t, err)
			require.Equal(t, free, ran)
			release()
		}
	},
	"locker.ForceWithContext(ctx, name)": func(t *testing.T, w *world) {
		locker, locks := w.oneKey()
		first, _ := w.take(w.ctx, locker)
		forced, release, err := w.locker(rueidislock.LockerOption{KeyMajority: 1}).ForceWithContext(w.ctx, key)
		require.NoError(t, err)
		defer release()
		w.closed(first.Done())

		info, err := locks.Inspect(w.ctx, key)
		require.NoError(t, err)
		require.ErrorIs(t, w.try(locks, redislock.WithSteal(info.Holders[0].ID)), redislock.ErrInvalidArgument, "another program's lock")
		require.NoError(t, forced.Err())

		victim := w.hold()
		steal := redislock.WithSteal(w.holderID())
		require.NoError(t, w.try(w.manager(), steal))
		require.ErrorIs(t, victim.Unlock(), redislock.ErrLost)
		_, quorum := w.quorum()
		require.ErrorIs(t, w.try(quorum, steal), redislock.ErrInvalidArgument)
	},
	"option.KeyMajority": func(t *testing.T, w *world) {
		w.take(w.ctx, w.locker(rueidislock.LockerOption{KeyMajority: 3}))
		w.eventually(func() bool { return len(w.client.Keys(w.ctx, "rueidislock:*").Val()) == 5 })
		clients, quorum := w.quorum()
		require.NoError(t, errOf(quorum.Acquire(w.ctx, key, ttl)))
		for _, client := range clients {
			w.eventually(func() bool { return client.Exists(w.ctx, key).Val() == 1 })
		}
	},
	"option.KeyPrefix, rueidislock by default": func(t *testing.T, w *world) {
		w.take(w.ctx, w.locker(rueidislock.LockerOption{}))
		require.True(t, w.exists(firstKey))
		w.hold()
		require.True(t, w.exists(key))
		w.take(w.ctx, w.locker(rueidislock.LockerOption{KeyPrefix: "app", KeyMajority: 1}))
		require.ErrorIs(t, w.try(w.manager(redislock.WithPrefix("app:0:"))), redislock.ErrNotAcquired)
	},
	"waiting for a key with its holder's context": func(t *testing.T, w *world) {
		require.NoError(t, w.locks.Do(w.ctx, key, ttl, func(held context.Context) error {
			require.ErrorIs(t, errOf(w.locks.Acquire(held, key, ttl)), redislock.ErrReentrant)
			next := w.locks.Lock(w.locks.Session(context.WithoutCancel(held)), key, ttl)
			require.NoError(t, redislock.FromContext(held).Unlock())
			return next.Wait().Err
		}))
	},
	"locker.Close()": func(t *testing.T, w *world) {
		locker := w.locker(rueidislock.LockerOption{KeyMajority: 1})
		theirs, _ := w.take(w.ctx, locker)
		locker.Close()
		w.closed(theirs.Done())

		ours, cancel := w.hold().Context(w.ctx)
		defer cancel()
		require.NoError(t, w.locks.Close())
		require.NoError(t, ours.Err())
	},
	"rueidislock.ErrNotLocked, ErrLockerClosed": func(t *testing.T, w *world) {
		locker, locks := w.oneKey()
		require.NoError(t, w.client.Set(w.ctx, firstKey, "another program", ttl).Err())
		require.ErrorIs(t, tryWith(w.ctx, locker), rueidislock.ErrNotLocked)
		require.ErrorIs(t, w.try(locks), redislock.ErrNotAcquired)
		locker.Close()
		require.NoError(t, locks.Close())
		require.ErrorIs(t, tryWith(w.ctx, locker), rueidislock.ErrLockerClosed)
		require.ErrorIs(t, w.try(locks), redislock.ErrClosed)
	},
}
