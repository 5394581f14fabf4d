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
					_, _, err := b.join(r)
					require.ErrorIs(t, err, errMakesWay)
					b.putBack(id)
					delay := RetryDelay(0, err, nil)
					require.LessOrEqual(t, delay, time.Duration(0))
					delays[delay] = true
				}
				require.Greater(t, len(delays), 1, "tasks return in random order")

				through(b)
				l, _, err := b.join(r)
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
