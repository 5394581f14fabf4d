package pipeline

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCongestion(t *testing.T) {
	for name, c := range map[string]struct {
		replies   []time.Duration // in ms, one after another
		congested bool
	}{
		"near and idle":           {[]time.Duration{1, 30, 30, 30}, false},
		"far and idle":            {[]time.Duration{150, 200, 250, 200}, false},
		"one stall":               {[]time.Duration{1, 2000}, false},
		"two slow replies":        {[]time.Duration{1, 80, 80}, true},
		"held to a share of CPU":  {[]time.Duration{1, 80, 1, 80, 1}, true},
		"slow for over a minute":  {slices.Repeat([]time.Duration{700}, 100), true},
		"two hiccups, long apart": {slices.Concat([]time.Duration{1, 80}, slices.Repeat([]time.Duration{40}, 100), []time.Duration{80}), false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var r RoundTrip
				for _, ms := range c.replies {
					time.Sleep(ms * time.Millisecond)
					r.Observe(ms*time.Millisecond, time.Now())
				}
				require.Equal(t, c.congested, r.Lag().IsCongested())
				time.Sleep(congestionMemory)
				require.False(t, r.Lag().IsCongested())
			})
		})
	}
}

func TestOneHiccupIsNoCongestionHoweverManyRequestsItDelays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r RoundTrip
		r.Observe(time.Millisecond, time.Now())
		time.Sleep(time.Second)
		r.Observe(300*time.Millisecond, time.Now())
		r.Observe(200*time.Millisecond, time.Now())
		require.False(t, r.Lag().IsCongested())
	})
}
