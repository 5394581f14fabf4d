package lock

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The end of a context ends all waits that use it, even if some have left earlier, and no other waits.
func TestContextEndsItsOwnWaitsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newPlayed(t).Table
		ending, end := context.WithCancel(context.Background())
		lasting, stop := context.WithCancel(context.Background())
		var locks []*Lock
		var contexts []context.Context
		for i := range 5 * maxPerCtxWatch {
			l, ctx := new(Lock), ending
			if i%(2*maxPerCtxWatch) < 2 {
				ctx = lasting
			}
			m.Start(ctx, l, CallLock, "key", time.Minute, nil)
			if i%7 == 2 {
				require.NoError(t, l.Unlock())
			} else {
				locks, contexts = append(locks, l), append(contexts, ctx)
			}
		}
		require.Same(t, locks[2].ctxWatch, locks[3].ctxWatch)
		for _, cancel := range []func(){end, stop} {
			cancel()
			synctest.Wait()
			for i, l := range locks {
				require.ErrorIs(t, l.Err(), contexts[i].Err(), "lock %d", i)
			}
		}
		require.Nil(t, m.ctxWatches.latest)
	})
}

// withStandingWatch returns a manager that has been called with ctx often enough to go on listening to it.
func withStandingWatch(ctx context.Context, t *testing.T) *Table {
	m := newPlayed(t).Table
	for range standAfter + 1 {
		require.NoError(t, waitWith(ctx, m, CallLock).Unlock())
	}
	require.True(t, m.ctxWatches.latest.stands)
	return m
}

func waitWith(ctx context.Context, m *Table, verb string) *Lock {
	l := new(Lock)
	m.Start(ctx, l, verb, "key", time.Minute, nil)
	return l
}

// A standing watch ends waits like any other, also after calls with another context have come.
func TestStandingWatchEndsWaits(t *testing.T) {
	for _, others := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(context.Background())
			m := withStandingWatch(ctx, t)
			l := waitWith(ctx, m, CallLock)
			if others {
				require.NoError(t, waitWith(t.Context(), m, CallLock).Unlock())
			}
			cancel()
			synctest.Wait()
			require.ErrorIs(t, l.Err(), context.Canceled)
		})
	}
}

// endsWhenAsked is a context that ends just after a call has found it alive.
type endsWhenAsked struct {
	context.Context
	end func()
}

func (c endsWhenAsked) Err() error {
	err := c.Context.Err()
	if err == nil {
		c.end()
		synctest.Wait()
	}
	return err
}

func TestNoLockJoinsAWatchThatIsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		l := waitWith(endsWhenAsked{ctx, cancel}, withStandingWatch(ctx, t), CallLock)
		synctest.Wait()
		require.ErrorIs(t, l.Err(), context.Canceled)
	})
}

// Close waits for the goroutine of a standing watch, which must therefore end although its context does not.
func TestStandingWatchDoesNotOutliveItsUse(t *testing.T) {
	for name, then := range map[string]func(context.Context, *testing.T, *Table){
		"another context": func(_ context.Context, t *testing.T, m *Table) { waitWith(t.Context(), m, CallLock) },
		"Close":           func(_ context.Context, t *testing.T, m *Table) { require.NoError(t, m.Close()) },
		"Close during a TryLock": func(ctx context.Context, t *testing.T, m *Table) {
			waitWith(ctx, m, CallTryLock)
			require.NoError(t, m.Close())
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
				defer cancel()
				m, began := withStandingWatch(ctx, t), time.Now()
				then(ctx, t, m)
				m.Running.Wait()
				require.Zero(t, time.Since(began))
			})
		})
	}
}
