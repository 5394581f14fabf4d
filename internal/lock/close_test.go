package lock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/fault"
)

// relaying is a keeper that takes the last waiter out of the line as soon as Close releases the mutex, as the answer
// that fills a relay does.
type relaying struct {
	*played
	aside *Tenure
}

func (r *relaying) TurnAway() {
	if r.aside != nil {
		r.line.Push(r.aside)
		return
	}
	r.Mu.Later(func() {
		r.does(func() {
			r.aside = r.line.Last
			r.line.Remove(r.aside)
		})
	})
}

func TestCloseFindsWaitersThatMoveMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPlayed(t)
		p.keeper = &relaying{played: p}
		var last *Lock
		for range maxAtOnce + 1 {
			last = lockOf(p.Book, "key", time.Minute)
		}
		require.NoError(t, p.Close())
		require.ErrorIs(t, last.Err(), fault.ErrClosed)
	})
}
