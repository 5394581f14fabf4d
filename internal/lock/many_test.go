package lock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/errs"
)

// leaverFunc adapts a function to monitor.Leaver.
type leaverFunc func()

func (f leaverFunc) Leave() { f() }

// Very many calls of Unlock that are overdue together fail in turns, between which the mutex is free.
func TestOverdueUnlocksFailInTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPlayed(t)
		for range maxAtOnce + 10 {
			l := lockOf(p.Table, "key", time.Hour)
			p.does(func() {
				l.Hold(1, time.Now().Add(time.Hour), time.Now())
				l.End()
				l.AwaitRelease(time.Now())
			})
		}
		left := 0
		p.Mu.DisableChecks()
		p.Mu.Lock()
		p.Mu.Touch(leaverFunc(func() { left = p.awaited.count() })) // the next Exit is the timer's
		p.Mu.Unlock()
		time.Sleep(MaxUnlock)
		p.does(func() {
			require.Equal(t, 10, left, "after the first turn")
			require.Zero(t, p.awaited.count())
		})
	})
}

// The timer of losses has a bounded number of locks to sort before it signals one, however many are held.
func TestFewHoldsAreLeftToSortBeforeALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPlayed(t)
		hold := func(ttl time.Duration) *Lock {
			l := lockOf(p.Table, "key", ttl)
			p.does(func() { l.Hold(1, time.Now().Add(ttl), time.Now()) })
			return l
		}
		short := hold(time.Second)
		for range 2 * maxAtOnce {
			hold(time.Hour)
		}
		p.does(func() { require.Equal(t, maxAtOnce, p.holds.recent.Length) })
		time.Sleep(time.Second)
		p.does(func() {
			require.ErrorIs(t, short.Reason(), errs.ErrLost)
			require.Equal(t, 2*maxAtOnce, p.Holding())
		})
	})
}
