package lock

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The end of a context ends all waits that use it, even if some have left earlier, and no other waits.
func TestCancelledContextEndsOnlyItsOwnWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newFakeBackend(t).Table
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
		require.Nil(t, m.latestWatch)
	})
}

func waitWith(ctx context.Context, m *Table) *Lock {
	l := new(Lock)
	m.Start(ctx, l, CallLock, "key", time.Minute, nil)
	return l
}

// cancelAfterErrContext is a context that ends just after a call has checked that it is alive.
type cancelAfterErrContext struct {
	context.Context
	end func()
}

func (c cancelAfterErrContext) Err() error {
	err := c.Context.Err()
	if err == nil {
		c.end()
		synctest.Wait()
	}
	return err
}

func TestNoLockJoinsAContextWatchThatHasFired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		m := newFakeBackend(t).Table
		waitWith(ctx, m)
		l := waitWith(cancelAfterErrContext{ctx, cancel}, m)
		synctest.Wait()
		require.ErrorIs(t, l.Err(), context.Canceled)
	})
}
