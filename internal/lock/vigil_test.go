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
		m := newPlayed(t).Book
		ending, end := context.WithCancel(context.Background())
		lasting, stop := context.WithCancel(context.Background())
		var locks []*Lock
		for i := range 5 * maxVigil {
			l, ctx := new(Lock), ending
			if i%(2*maxVigil) < 2 {
				ctx = lasting
			}
			m.Start(ctx, l, CallLock, "key", time.Minute, nil)
			if i%7 == 2 {
				require.NoError(t, l.Unlock())
			} else {
				locks = append(locks, l)
			}
		}
		require.Same(t, locks[2].vigil, locks[3].vigil)
		for _, cancel := range []func(){end, stop} {
			cancel()
			synctest.Wait()
			for i, l := range locks {
				require.ErrorIs(t, l.Err(), l.ctx.Err(), "lock %d", i)
			}
		}
		require.Nil(t, m.vigil)
	})
}
