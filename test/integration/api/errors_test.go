package api

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestEveryErrorNamesCallAndKey(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		l := harness.Acquire(t, m, "expired", time.Second)
		<-l.Done()
		harness.RequireError(t, l.Err(), "lock", "expired", "lock lost: the lease ran out (to keep a lock for longer than its ttl, use WithAutoRenew)")
		require.Same(t, l.Err(), l.Err())
		harness.RequireError(t, l.Extend(ctx, time.Minute), "extend", "expired", "lock not held: lock lost: the lease ran out (to keep a lock for longer than its ttl, use WithAutoRenew)")
		harness.RequireError(t, l.Unlock(), "unlock", "expired", "lock not held: lock lost: the lease ran out (to keep a lock for longer than its ttl, use WithAutoRenew)")
		harness.RequireError(t, l.Unlock(), "unlock", "expired", "lock not held")
		require.ErrorIs(t, l.Err(), redislock.ErrLost)

		l, err := m.TryLock(ctx, "taken", time.Minute)
		require.NoError(t, err)
		b.Server.Del("taken")
		harness.RequireError(t, l.Extend(ctx, time.Hour), "extend", "taken",
			"lock not held: lock lost: the key is gone or has another owner")
		harness.RequireError(t, l.Err(), "trylock", "taken", "lock lost: the key is gone or has another owner")
		l = harness.Acquire(t, m, "taken", time.Minute)
		b.Server.Del("taken")
		harness.RequireError(t, l.Unlock(), "unlock", "taken", "lock not held: lock lost: the key is gone or has another owner")
		harness.RequireError(t, l.Err(), "lock", "taken", "lock released")

		holder := harness.Acquire(t, m, "key", time.Minute)
		_, err = m.TryLock(ctx, "key", time.Minute)
		harness.RequireError(t, err, "trylock", "key", `lock not acquired: held by "me"`)
		waiter := m.Lock(ctx, "key", time.Minute)
		require.NoError(t, waiter.Unlock())
		harness.RequireError(t, waiter.Wait().Err, "lock", "key", "lock released")
		require.Same(t, waiter.Wait().Err, waiter.Err())
		cancelled, cancel := context.WithCancelCause(ctx)
		waiter = m.Lock(cancelled, "key", time.Minute)
		synctest.Wait()
		cancel(errors.New("one\ntwo"))
		harness.RequireError(t, waiter.Wait().Err, "lock", "key", `context canceled: one; two: held by "me", place 1 in the queue`)
		harness.RequireError(t, m.Lock(ctx, "key", 0).Err(), "lock", "key", "invalid argument: ttl is 0s: want 1ms or more")
		require.NoError(t, holder.Unlock())
	})
}

// Do says what befell the lock, and what the function returned: each once, and no
// word of an Unlock that the caller has not made.
func TestDoReportsALossOnce(t *testing.T) {
	for name, c := range map[string]struct {
		returns func(context.Context) error
		text    string
	}{
		"nothing": {func(context.Context) error { return nil }, "lock lost: the lease ran out (to keep a lock for longer than its ttl, use WithAutoRenew)"},
		"the cause": {
			func(ctx context.Context) error { return context.Cause(ctx) },
			"lock lost: the lease ran out (to keep a lock for longer than its ttl, use WithAutoRenew)",
		},
		"another error": {
			func(context.Context) error { return errors.Join(errors.New("one"), errors.New("two")) },
			"lock lost: the lease ran out (to keep a lock for longer than its ttl, use WithAutoRenew); the function returned: one; two",
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				err := b.Manager.Do(ctx, "key", time.Second, func(ctx context.Context) error {
					<-ctx.Done()
					lost := redislock.FromContext(ctx).Err()
					require.ErrorIs(t, lost, redislock.ErrLost)
					require.True(t, context.Cause(ctx) == lost) //nolint:errorlint // compared, as users do
					return c.returns(ctx)
				})
				harness.RequireError(t, err, "do", "key", c.text)
				require.ErrorIs(t, err, redislock.ErrLost)
			})
		})
	}
}

func TestDoReturnsTheFunctionsError(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		failure := errors.New("failure")
		do := func(f func(*redislock.Lock) error) error {
			return b.Manager.Do(ctx, "key", time.Minute, func(ctx context.Context) error {
				return f(redislock.FromContext(ctx))
			})
		}
		require.Same(t, failure, do(func(*redislock.Lock) error { return failure }))
		require.NoError(t, do(func(l *redislock.Lock) error { return l.Unlock() }), "it may release the lock itself")
		require.Same(t, failure, do(func(l *redislock.Lock) error {
			require.NoError(t, l.Unlock())
			return failure
		}))

		err := do(func(*redislock.Lock) error { b.Server.Del("key"); return failure })
		harness.RequireError(t, err, "do", "key",
			"lock lost: the key is gone or has another owner; the function returned: failure")
		require.ErrorIs(t, err, redislock.ErrLost)
		require.ErrorIs(t, err, failure)

		b.Server.SetError("ERR no such luck")
		err = do(func(*redislock.Lock) error { return nil })
		harness.RequireError(t, err, "do", "key", "ERR no such luck")
		b.Server.SetError("")
		err = do(func(*redislock.Lock) error { b.Server.SetError("ERR no such luck"); return failure })
		require.Same(t, failure, err, "a failed release is only logged")
		b.Server.SetError("")
	})
}

// A loss is logged when it happens, whether anybody looks or not.
func TestLossIsLoggedEvenIfNobodyChecks(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var log harness.LogBuffer
		m, err := redislock.NewLockManager(b.Client, redislock.WithLogger(log.Logger()))
		require.NoError(t, err)
		l := m.Lock(ctx, "key", 10*time.Second)
		require.True(t, l.Wait().OK())
		released := m.Lock(ctx, "released", 5*time.Second)
		require.NoError(t, released.Unlock())
		time.Sleep(time.Until(l.ValidUntil()) - 10*time.Millisecond)
		require.Empty(t, log.String())
		synctest.Sleep(10 * time.Millisecond)
		require.Contains(t, log.String(), "lock lost")
		require.Equal(t, 1, strings.Count(log.String(), "\n"))
		require.NoError(t, m.Close())
	})
}

// However many locks there are, with whatever leases, extended or released in
// between: each loss is told in time, and not before.
func TestLossesOfManyLocksAreSignalledInTime(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		random := rand.New(rand.NewPCG(1, 2)) //nolint:gosec // the same each time
		var kept []*redislock.Lock
		for i := range 1000 {
			ttl := time.Duration(1+random.IntN(100)) * time.Second
			l := harness.Acquire(t, b.Manager, fmt.Sprint("key", i), ttl)
			switch random.IntN(4) {
			case 0:
				require.NoError(t, l.Unlock())
				continue
			case 1:
				require.NoError(t, l.Extend(ctx, 2*ttl))
			}
			kept = append(kept, l)
		}
		for range 250 {
			synctest.Sleep(time.Second)
			now := time.Now()
			for _, l := range kept {
				if lost := harness.IsClosed(l.Done()); lost != !now.Before(l.ValidUntil().Add(-harness.LossMargin)) {
					t.Fatalf("lost: %v, %v before the end of the lease", lost, l.ValidUntil().Sub(now))
				}
			}
			kept = slices.DeleteFunc(kept, func(l *redislock.Lock) bool {
				if harness.IsClosed(l.Done()) || random.IntN(50) > 0 {
					return false
				}
				require.NoError(t, l.Unlock())
				return true
			})
		}
	})
}
