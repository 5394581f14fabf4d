//go:build unix

package value

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDurationFormats(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"0": 0, "30": 30 * time.Second, "0.5": 500 * time.Millisecond, ".25": 250 * time.Millisecond, "30 s": 30 * time.Second, "30S": 30 * time.Second,
		"5min": 5 * time.Minute, "2 hours": 2 * time.Hour, "1h30m": 90 * time.Minute, "1h 30m": 90 * time.Minute, "1.5h": 90 * time.Minute,
		"1d": day, "1d12h": 36 * time.Hour, "1w": 7 * day, "500ms": 500 * time.Millisecond, "+1µs": time.Microsecond, "\"30\"\r": 30 * time.Second,
	} {
		var d duration
		require.NoError(t, d.Set(text), text)
		require.Equal(t, want, time.Duration(d), text)
	}
	for _, text := range []string{"", "s", "-1", "-1s", "1h30", "1 2", "1,5", "1:30", "1M", "1y", "1e3", "999999d", "soon"} {
		require.ErrorIs(t, new(duration).Set(text), ErrDuration, text)
	}
}
