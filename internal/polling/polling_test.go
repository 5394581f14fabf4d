package polling

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestNextWaitsForIntervalOrLeaseEnd(t *testing.T) {
	seen := make(map[time.Duration]bool)
	for range 1000 {
		wait := Next(time.Second, -1)
		require.InDelta(t, time.Second, wait, float64(time.Second/2))
		seen[wait] = true
	}
	require.Greater(t, len(seen), 900)
	require.Equal(t, 11*time.Millisecond, Next(time.Second, 10*time.Millisecond))
}

func TestPausesDependOnRecentHoldersOfTheKey(t *testing.T) {
	for _, tt := range []struct {
		name        string
		foreign     time.Duration // for how long another program has the key first
		holders     int           // how many holders of this library follow
		notified    bool
		after, want time.Duration // want is the total pause in the second that begins at after
	}{
		{"one long holder", 0, 1, true, time.Hour, 0},
		{"a busy key", 0, 5, true, time.Second, 100 * time.Millisecond},
		{"a busy key, without events", 0, 5, false, time.Second, 100 * time.Millisecond},
		{"beside another program", time.Millisecond, 5, true, time.Second, 500 * time.Millisecond},
		{"beside another program, without events", time.Millisecond, 5, false, time.Second, 0},
		{"while it makes up for the other's time", 3 * time.Second, 5, true, time.Second, 0},
		{"when it has done that", time.Hour, 5, true, maxPauseFreeTime, 500 * time.Millisecond},
		{"when the other is long gone", time.Millisecond, 5, true, 2 * time.Minute, 100 * time.Millisecond},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var turns Turns
			now := time.Unix(1000, 0)
			if tt.foreign > 0 {
				turns.RecordHolder("theirs", true, now)
				now = now.Add(tt.foreign)
				turns.RecordHolder("theirs again", true, now)
			}
			for i := range tt.holders {
				turns.RecordHolder(fmt.Sprint(i), false, now)
			}
			var paused time.Duration
			for at := tt.after; at < tt.after+time.Second; at += time.Millisecond {
				if turns.Pause(50*time.Millisecond, tt.notified, now.Add(at)) > 0 {
					paused += time.Millisecond
				}
			}
			require.Equal(t, tt.want, paused)
		})
	}
}
