package asynqlock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestNextTurnBeginsWhenTheWorkersHaveBeenThroughTheQueue(t *testing.T) {
	for name, through := range map[string]func(*backlog){
		"a task returns":   func(b *backlog) { b.arrive("default", "first") },
		"a worker is idle": func(b *backlog) { time.Sleep(time.Second); b.arrive("default", "new") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, r := &backlog{lines: make(map[string]*line)}, room{key: "export", n: 1}
				b.arrive("default", "first")
				time.Sleep(turn + time.Millisecond)
				delays := make(map[time.Duration]bool)
				for _, id := range []string{"first", "second", "third"} {
					b.arrive("default", id)
					_, _, err := b.join("default", r)
					require.ErrorIs(t, err, errMakesWay)
					b.putBack(id)
					delay := RetryDelay(0, err, nil)
					require.LessOrEqual(t, delay, time.Duration(0))
					delays[delay] = true
				}
				require.Greater(t, len(delays), 1, "tasks return in random order")

				through(b)
				l, _, err := b.join("default", r)
				require.NoError(t, err)
				b.leave(l)
				b.finish(r.key, time.Now())
				time.Sleep(2 * time.Minute)
				b.arrive("default", "much later")
				require.Empty(t, b.lines, "the key is forgotten")
			})
		})
	}
}

func TestTaskThatReturnsInAnotherQueueBeginsNoTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, r := &backlog{lines: make(map[string]*line)}, room{key: "bulk", n: 1}
		b.arrive("default", "first")
		l, _, err := b.join("default", r)
		require.NoError(t, err)
		b.leave(l)
		for range 2 {
			time.Sleep(5 * time.Second)
			b.putBack("export")
			b.arrive("exports", "export")
		}
		_, _, err = b.join("default", r)
		require.ErrorIs(t, err, errMakesWay)
	})
}

// The server is never idle, and no task of the first queue is put back, so none returns.
func TestQueueHoldsUpTheNextTurnOnlyWhileItHasABacklog(t *testing.T) {
	for backlogGoesOn, want := range map[bool]error{false: nil, true: errMakesWay} {
		synctest.Test(t, func(t *testing.T) {
			b, r := &backlog{lines: make(map[string]*line)}, room{key: "bulk", n: 1}
			b.arrive("reports", "first")
			l, _, err := b.join("reports", r)
			require.NoError(t, err)
			b.leave(l)
			for range 2 {
				time.Sleep(turn + time.Second)
				if backlogGoesOn {
					_, _, err = b.join("reports", r)
					require.ErrorIs(t, err, errMakesWay)
				}
				b.putBack("export")
				b.arrive("exports", "export")
			}
			_, _, err = b.join("exports", room{key: "export", n: 1})
			require.ErrorIs(t, err, want)
		})
	}
}
