package redislock_test

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/notify"
)

// These tests cover the public API on an in-memory Redis. The library's guarantees are tested on real servers in
// test/integration.

var ctx = context.Background()

// Tests and examples expect errors that name the holder, which a busy machine may not find out in the usual time.
func init() { notify.HolderLookupTimeout = time.Minute }

func newManager(t *testing.T, opts ...redislock.Option) *redislock.LockManager {
	t.Helper()
	client := redis.NewClient(&redis.Options{Addr: miniredis.RunT(t).Addr()})
	t.Cleanup(func() { client.Close() })
	m, err := redislock.NewLockManager(client, opts...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, m.Close()) })
	return m
}

func TestLockIsHeldUntilItIsUnlocked(t *testing.T) {
	m := newManager(t, redislock.WithPrefix("app:"))
	l := m.Lock(ctx, "key", time.Minute)
	r := l.Wait()
	require.True(t, r.OK(), r.Err)
	require.Equal(t, "app:key", l.Key())
	require.Equal(t, l.Token(), r.Token)
	require.Equal(t, l.ValidUntil(), r.ValidUntil)
	require.Equal(t, map[string]int64{"app:key": r.Token}, l.Tokens())
	require.Equal(t, redislock.Exclusive, l.Mode())
	require.NoError(t, l.Err())
	require.NoError(t, l.Unlock())
	require.ErrorIs(t, l.Err(), redislock.ErrReleased)
	require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
}

// A lock's context carries the lock and ends with the lock's error.
func TestContextCarriesItsLock(t *testing.T) {
	l, err := newManager(t).Acquire(ctx, "key", time.Minute)
	require.NoError(t, err)
	of, cancel := l.Context(ctx)
	defer cancel()
	require.Same(t, l, redislock.FromContext(of))
	require.Nil(t, redislock.FromContext(ctx))
	require.NoError(t, l.Unlock())
	<-of.Done()
	require.Same(t, l.Err(), context.Cause(of))
}

// All errors have the types that this package documents, whichever internal package creates them.
func TestErrorsHaveTheDocumentedTypes(t *testing.T) {
	m := newManager(t, redislock.WithOwner("billing"))
	l, err := m.Acquire(ctx, "key", time.Minute)
	require.NoError(t, err)
	_, err = m.TryLock(ctx, "key", time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	var failure *redislock.Error
	require.True(t, errors.As(err, &failure))
	require.Equal(t, "trylock", failure.Op)
	require.Equal(t, "key", failure.Key)
	var taken *redislock.HeldError
	require.True(t, errors.As(err, &taken))
	require.Equal(t, "billing", taken.Info.Holders[0].Owner)
	require.Contains(t, err.Error(), `held by "billing"`)
	require.NoError(t, l.Unlock())
}

// No method of a Lock that was never acquired panics or blocks.
func TestNilAndZeroLocksAreHarmless(t *testing.T) {
	for name, l := range map[string]*redislock.Lock{"nil": nil, "zero": new(redislock.Lock)} {
		value := reflect.ValueOf(l)
		for i := range value.NumMethod() {
			call := value.Type().Method(i)
			if call.Name == "Format" { // fmt calls it
				continue
			}
			t.Run(name+"/"+call.Name, func(*testing.T) {
				args := []reflect.Value{value}
				for j := 1; j < call.Type.NumIn(); j++ {
					if call.Type.In(j) == reflect.TypeFor[context.Context]() {
						args = append(args, reflect.ValueOf(ctx))
					} else {
						args = append(args, reflect.Zero(call.Type.In(j)))
					}
				}
				call.Func.Call(args)
			})
		}
		require.Error(t, l.Wait().Err)
		require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
	}
}
