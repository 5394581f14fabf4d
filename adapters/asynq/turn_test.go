package asynqlock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestNextTurnBeginsWhenTheWorkersHaveBeenThroughTheQueue(t *testing.T) {
	for name, through := range map[string]func(*backlog){
		"a task returns to busy workers": func(b *backlog) {
			b.arrive("default", "long")
			time.Sleep(busyCycle - turn)
			b.arrive("default", "first")
		},
		"a worker is idle": func(b *backlog) { time.Sleep(time.Second); b.arrive("default", "new") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, r := &backlog{lines: make(map[string]*line)}, room{key: "export", n: 1}
				b.arrive("default", "first")
				time.Sleep(turn + time.Millisecond)
				for _, id := range []string{"first", "second", "third"} {
					b.arrive("default", id)
					_, _, err := b.join(r)
					require.ErrorIs(t, err, errMakesWay)
					b.putBack(id)
					require.Equal(t, time.Second, RetryDelay(0, err, nil), "soon, but not due for the check that is under way")
				}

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
