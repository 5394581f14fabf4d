package asynqlock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestNextTurnBegins(t *testing.T) {
	for name, through := range map[string]func(*backlog){
		"the workers stay busy": func(b *backlog) {
			b.arrive()
			time.Sleep(busyCycle - turn)
			b.arrive()
		},
		"a worker is idle": func(b *backlog) { time.Sleep(time.Second); b.arrive() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, r := &backlog{lines: make(map[string]*line)}, room{key: "export", n: 1}
				b.arrive()
				time.Sleep(turn + time.Millisecond)
				for range 3 {
					b.arrive()
					_, _, err := b.join(r)
					require.ErrorIs(t, err, errMakesWay)
					b.putBack()
					require.Equal(t, time.Second, RetryDelay(0, err, nil), "soon, but not due for the check that is under way")
				}

				through(b)
				l, _, err := b.join(r)
				require.NoError(t, err)
				b.leave(l)
				b.finish(r.key, time.Now())
				time.Sleep(2 * time.Minute)
				b.arrive()
				require.Empty(t, b.lines, "the key is forgotten")
			})
		})
	}
}
