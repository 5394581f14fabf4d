package api

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// Locks of several keys. See also ../suite/suite_several_test.go for what holds on every topology.

func TestLockAllOfFreeKeysTakesOneRoundTrip(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "warm", time.Minute).Unlock())
		trips := b.CountTrips()
		l := b.Manager.LockAll(ctx, []string{"d", "b", "a", "c", "a"}, time.Minute)
		require.NoError(t, l.Wait().Err)
		require.EqualValues(t, 1, trips.Load())
		require.Equal(t, "abcd", b.Taken("a", "b", "c", "d"))
		require.NoError(t, l.Unlock())
		require.EqualValues(t, 2, trips.Load())
		require.Empty(t, b.Taken("a", "b", "c", "d"))
	})
}

// To keep c while b is waited for would be to wait against the order of the keys: somebody who
// has b may wait for c.
func TestLockAllKeepsOnlyKeysBeforeTheContendedOne(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		holder := harness.Acquire(t, other.Manager, "b", time.Minute)
		l := b.Manager.LockAll(ctx, []string{"a", "b", "c", "d"}, time.Minute)
		require.Equal(t, "ab", b.Taken("a", "b", "c", "d"))
		crossed := other.Manager.LockAll(ctx, []string{"d", "c"}, time.Minute)
		require.NoError(t, crossed.Wait().Err)

		require.NoError(t, holder.Unlock())
		require.Equal(t, "abcd", b.Taken("a", "b", "c", "d"))
		require.Nil(t, l.Tokens())
		require.False(t, harness.IsClosed(l.Settled()))
		require.NoError(t, crossed.Unlock())
		require.NoError(t, l.Wait().Err)
		require.NoError(t, l.Unlock())
	})
}

// Nobody waits to hear who has the missing key while others want those that come after it.
func TestLockAllReleasesKeysAfterTheContendedOne(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Another(t).Manager, "a", time.Minute)
		synctest.Wait()
		manager, _, ok := ownvalue.Parse(holder.Value())
		require.True(t, ok)
		require.True(t, b.Server.Del(protocol.ManagerOf(manager)), "who has it takes a while to learn")
		l := b.Manager.LockAll(ctx, []string{"a", "b"}, time.Minute)
		require.Equal(t, "a", b.Taken("a", "b"))
		require.NoError(t, holder.Unlock())
		require.NoError(t, l.Wait().Err)
		require.NoError(t, l.Unlock())
	})
}

// The order is bytewise and by the whole name in Redis: managers with other prefixes keep to the
// same one.
func TestLockAllWaitsInRedisKeyOrder(t *testing.T) {
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithPrefix("app:")}}, func(t *testing.T, b *harness.Bubble) {
		plain := &harness.Bubble{Server: b.Server}
		plain.Begin(t)
		defer plain.End(t)
		holder := harness.Acquire(t, plain.Manager, "app:a", time.Minute)
		names := []string{"é", "b", "a", "Z", "10", "9"}
		l := b.Manager.LockAll(ctx, names, time.Minute)
		require.Equal(t, "app:10app:9app:Zapp:a", b.Taken("app:10", "app:9", "app:Z", "app:a", "app:b", "app:é"))
		require.NoError(t, holder.Unlock())
		require.NoError(t, l.Wait().Err)
		require.Len(t, l.Tokens(), len(names))
		require.NotZero(t, l.Tokens()["app:é"])
		require.NoError(t, l.Unlock())
	})
}

// The keys that are had are renewed for as long as others are waited for, and no longer than
// that; WithAutoRenew counts from when all are held.
func TestLockAllRenewsHeldKeysWhileWaiting(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		for _, longest := range []time.Duration{0, 10 * time.Second, redislock.UntilUnlock} {
			var opts []redislock.LockOption
			if longest > 0 {
				opts = append(opts, redislock.WithAutoRenew(longest))
			}
			holder := harness.Acquire(t, other.Manager, "b", time.Hour)
			l := b.Manager.LockAll(ctx, []string{"a", "b"}, time.Second, opts...)
			synctest.Wait()
			value, err := b.Server.Get("a")
			require.NoError(t, err)
			time.Sleep(time.Minute)
			still, err := b.Server.Get("a")
			require.NoError(t, err)
			require.Equal(t, value, still)

			require.NoError(t, holder.Unlock())
			require.NoError(t, l.Wait().Err)
			began := time.Now()
			require.Greater(t, time.Until(l.ValidUntil()), 900*time.Millisecond, "the lease begins when all are held")
			if longest == redislock.UntilUnlock {
				time.Sleep(time.Minute)
				require.NoError(t, l.Err())
				require.NoError(t, l.Unlock())
				continue
			}
			<-l.Done()
			if longest == 0 {
				require.Less(t, time.Since(began), 1100*time.Millisecond)
				require.ErrorContains(t, l.Err(), "lock lost: the lease ran out")
				require.NotContains(t, l.Err().Error(), "auto-renewal")
			} else {
				require.InDelta(t, longest.Seconds(), time.Since(began).Seconds(), 0.2)
				require.ErrorContains(t, l.Err(), "auto-renewal ended after the longest hold allowed")
			}
			require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
		}
	})
}

// a is lost while the call waits for c. Taking a again while holding b would violate the lock order, so b is released
// first, and the call continues from a.
func TestLockAllReacquiresAKeyLostWhileWaiting(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		holder := harness.Acquire(t, other.Manager, "c", time.Hour)
		l := b.Manager.LockAll(ctx, []string{"a", "b", "c"}, 3*time.Second)
		require.Equal(t, "abc", b.Taken("a", "b", "c"))
		require.NoError(t, b.Server.Set("a", "another program's"))
		time.Sleep(2 * time.Second) // a renewal tells
		require.Equal(t, "ac", b.Taken("a", "b", "c"))
		require.Zero(t, harness.Waiters(t, b.Client, "c"), "it left the line as well")

		require.NoError(t, holder.Unlock())
		synctest.Wait()
		require.False(t, harness.IsClosed(l.Settled()))
		b.Server.Del("a")
		require.NoError(t, l.Wait().Err)
		require.Equal(t, "abc", b.Taken("a", "b", "c"))
		require.NoError(t, l.Unlock())
	})
}

// a is lost just before c is granted, so that no renewal has told. All are held only once each
// has said so after that.
func TestLockAllVerifiesAllKeysAfterTheLastGrant(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		holder := harness.Acquire(t, other.Manager, "c", time.Hour)
		l := b.Manager.LockAll(ctx, []string{"a", "b", "c"}, time.Minute)
		require.Equal(t, "abc", b.Taken("a", "b", "c"))
		require.NoError(t, b.Server.Set("a", "another program's"))
		require.NoError(t, holder.Unlock())
		require.Equal(t, "a", b.Taken("a", "b", "c"))
		require.False(t, harness.IsClosed(l.Settled()))
		b.Server.Del("a")
		require.NoError(t, l.Wait().Err)
		require.NoError(t, l.Unlock())
	})
}

// Somebody deletes a key again and again while another is waited for: that has an end.
func TestLockAllFailsAfterRepeatedLosses(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Another(t).Manager, "b", time.Hour)
		l := b.Manager.LockAll(ctx, []string{"a", "b"}, 3*time.Second)
		for range 15 {
			b.Server.Del("a")
			time.Sleep(3 * time.Second)
		}
		require.True(t, harness.IsClosed(l.Settled()))
		require.ErrorIs(t, l.Wait().Err, redislock.ErrNotAcquired)
		require.ErrorContains(t, l.Wait().Err, "11 times a key was lost")
		require.Equal(t, "b", b.Taken("a", "b"))
		require.NoError(t, holder.Unlock())
	})
}

// The loss of one key is that of the whole. The others stay until Unlock, as work may be in
// progress, but are renewed no longer.
func TestLossOfOneKeyIsTheLossOfAll(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for _, unlocked := range []bool{true, false} {
			l := b.Manager.LockAll(ctx, []string{"a", "b", "c"}, 3*time.Second, redislock.WithAutoRenew(time.Hour))
			require.NoError(t, l.Wait().Err)
			held, cancel := l.Context(ctx)
			defer cancel()
			time.Sleep(time.Minute)
			require.NoError(t, l.Err())
			b.Server.Del("b")
			time.Sleep(2 * time.Second) // a renewal tells
			require.True(t, harness.IsClosed(l.Done()))
			require.ErrorIs(t, context.Cause(held), redislock.ErrLost)
			harness.RequireError(t, l.Err(), "lockall", "b", "lock lost: the key is gone or has another owner")
			require.Equal(t, "ac", b.Taken("a", "b", "c"))
			if unlocked {
				err := l.Unlock()
				require.ErrorIs(t, err, redislock.ErrNotHeld)
				require.ErrorIs(t, err, redislock.ErrLost)
			} else {
				time.Sleep(4 * time.Second)
			}
			require.Empty(t, b.Taken("a", "b", "c"))
			require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
		}
	})
}

// A key that the caller's own lock holds is not waited for, and nothing is sent for the others.
func TestLockAllWithKeysHeldByTheContext(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		require.NoError(t, m.Do(ctx, "b", time.Minute, func(ctx context.Context) error {
			trips := b.CountTrips()
			err := m.DoAll(ctx, []string{"a", "b"}, time.Minute, func(context.Context) error { return nil })
			require.ErrorIs(t, err, redislock.ErrReentrant)
			harness.RequireError(t, err, "doall", "b", redislock.ErrReentrant.Error()+": for work in the background, wait with a context of another Session")
			require.Zero(t, trips.Load())
			return nil
		}))
		require.NoError(t, m.DoAll(ctx, []string{"a", "b"}, time.Minute, func(ctx context.Context) error {
			require.Len(t, redislock.FromContext(ctx).Tokens(), 2)
			for _, key := range []string{"a", "b"} {
				require.ErrorIs(t, m.Lock(ctx, key, time.Minute).Wait().Err, redislock.ErrReentrant)
				require.ErrorIs(t, m.LockAll(ctx, []string{"0", key}, time.Minute).Wait().Err, redislock.ErrReentrant)
			}
			return m.Do(ctx, "c", time.Minute, func(context.Context) error { return nil })
		}))
		require.Empty(t, b.Taken("a", "b", "c", "0"))
	})
}

func TestDoAllReportsALoss(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		failure := errors.New("failure")
		err := b.Manager.DoAll(ctx, []string{"a", "b"}, time.Second, func(ctx context.Context) error {
			<-ctx.Done()
			return failure
		})
		require.ErrorIs(t, err, redislock.ErrLost)
		require.ErrorIs(t, err, failure)
		require.Empty(t, b.Taken("a", "b"))

		err = b.Manager.DoAll(ctx, []string{"a", "b"}, time.Minute, func(context.Context) error {
			b.Server.Del("b")
			return nil
		})
		require.ErrorIs(t, err, redislock.ErrLost, "which the release has found")
		require.ErrorIs(t, b.Manager.DoAll(ctx, []string{"a"}, time.Second, nil), redislock.ErrInvalidArgument)
	})
}

// Properties that belong to a single key are empty.
func TestMultiKeyLockHasNoKeyOfItsOwn(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := b.Manager.LockAll(ctx, []string{"a", "b"}, time.Minute)
		require.Zero(t, l.Wait().Token)
		require.Zero(t, l.Token())
		require.Zero(t, l.Key()+l.Value())
		tokens := l.Tokens()
		require.Len(t, tokens, 2)
		require.NotZero(t, tokens["a"])
		require.NotZero(t, tokens["b"])

		require.NoError(t, l.Extend(ctx, time.Hour))
		require.Greater(t, time.Until(l.ValidUntil()), 59*time.Minute)
		require.Greater(t, b.Server.TTL("a"), 59*time.Minute)
		b.Server.Del("b")
		err := l.Extend(ctx, 2*time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotHeld)
		require.ErrorIs(t, err, redislock.ErrLost)
		require.Less(t, time.Until(l.ValidUntil()), time.Hour, "the earliest counts")
		require.Error(t, l.Unlock())
		require.Equal(t, tokens, l.Tokens())

		single := harness.Acquire(t, b.Manager, "a", time.Minute)
		require.Equal(t, map[string]int64{"a": single.Token()}, single.Tokens())
		require.NoError(t, single.Unlock())
		require.Nil(t, b.Manager.LockAll(ctx, nil, time.Minute).Tokens())
		require.Nil(t, (*redislock.Lock)(nil).Tokens())
		require.Nil(t, new(redislock.Lock).Tokens())
	})
}

func TestLockAllRejectsUnsupportedOptions(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		trips := b.CountTrips()
		var none context.Context
		for text, l := range map[string]*redislock.Lock{
			"no keys given":         b.Manager.LockAll(ctx, nil, time.Minute),
			"WithValue: lockall":    b.Manager.LockAll(ctx, []string{"a"}, time.Minute, redislock.WithValue("v")),
			"key is empty":          b.Manager.LockAll(ctx, []string{"a", ""}, time.Minute),
			"belong to the library": b.Manager.LockAll(ctx, []string{"a", "redislock:x"}, time.Minute),
			"ttl is 0s":             b.Manager.LockAll(ctx, []string{"a"}, 0),
			"a lock option is nil":  b.Manager.LockAll(ctx, []string{"a"}, time.Minute, nil),
			"context is nil":        b.Manager.LockAll(none, []string{"a"}, time.Minute),
		} {
			require.ErrorIs(t, l.Wait().Err, redislock.ErrInvalidArgument)
			require.ErrorContains(t, l.Wait().Err, text)
			require.Same(t, l.Wait().Err, l.Err())
			require.True(t, harness.IsClosed(l.Done()) && harness.IsClosed(l.Settled()))
			require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
			require.ErrorIs(t, l.Extend(ctx, time.Minute), redislock.ErrNotHeld)
			require.Zero(t, l.ValidUntil())
		}
		ended, cancel := context.WithCancel(ctx)
		cancel()
		require.ErrorIs(t, b.Manager.LockAll(ended, []string{"a"}, time.Minute).Wait().Err, context.Canceled)
		require.Zero(t, trips.Load())
	})
}

func TestOtherKeysOfALostLockGetNoAdviceToRenew(t *testing.T) {
	var log harness.LogBuffer
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithLogger(log.Logger())}}, func(t *testing.T, b *harness.Bubble) {
		l := harness.AcquireAll(t, b.Manager, []string{"key", "other"}, time.Minute, redislock.WithAutoRenew(time.Hour))
		b.Server.Del("key")
		<-l.Done()
		time.Sleep(2 * time.Minute)
		require.Contains(t, log.String(), "lost another of its keys")
		require.NotContains(t, log.String(), "use WithAutoRenew")
	})
}
