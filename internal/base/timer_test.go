package base

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTimerFiresOnceAtTheRightTime(t *testing.T) {
	const s = time.Second
	armBy := func(timer *Timer, d time.Duration) { timer.ArmBy(time.Now().Add(d), time.Now()) }
	for name, c := range map[string]struct {
		then func(*Timer) // after it was armed for 2 s
		want []time.Duration
	}{
		"Arm keeps the time":       {func(timer *Timer) { timer.Arm(s) }, []time.Duration{2 * s}},
		"ArmBy brings it forward":  {func(timer *Timer) { armBy(timer, s) }, []time.Duration{s}},
		"ArmBy does not postpone":  {func(timer *Timer) { armBy(timer, 3*s) }, []time.Duration{2 * s}},
		"Reset postpones":          {func(timer *Timer) { timer.Reset(3 * s) }, []time.Duration{3 * s}},
		"Stop disarms":             {(*Timer).Stop, nil},
		"Arm after Stop":           {func(timer *Timer) { timer.Stop(); timer.Arm(3 * s) }, []time.Duration{3 * s}},
		"overtaken by Stop":        {func(timer *Timer) { timer.Reset(0); timer.Stop(); timer.fire() }, nil},
		"overtaken by a new delay": {func(timer *Timer) { timer.Reset(3 * s); timer.fire() }, []time.Duration{3 * s}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var m Monitor
				var timer Timer
				var fired []time.Duration
				began := time.Now()
				timer.Init(&m, func() { fired = append(fired, time.Since(began)) })
				m.Lock()
				timer.Arm(2 * s)
				c.then(&timer)
				m.Unlock()

				time.Sleep(time.Minute)
				m.Lock()
				defer m.Unlock()
				require.Equal(t, c.want, fired)
				require.False(t, timer.Armed())
			})
		})
	}
}
