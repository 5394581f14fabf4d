package clock

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A server's time is never converted to one that is too late, whenever in the round trip the server read its clock, and
// even if the clocks differ in rate.
func TestConvertedTimesAreNeverTooLate(t *testing.T) {
	const roundTrip, since = 400 * time.Millisecond, 9 * time.Second
	sent := time.Now()
	for _, rate := range []float64{0.9995, 1, 1.0005} { // of the server's clock
		for _, rtt := range []time.Duration{0, roundTrip / 2, roundTrip} {
			const epoch = 1795315007 * time.Second
			read := sent.Add(rtt)
			server := func(at time.Time) time.Duration {
				return epoch + time.Duration(float64(at.Sub(read))*rate)
			}
			var s Server
			s.Observe(sent, sent.Add(roundTrip), epoch)
			for _, at := range []time.Time{read.Add(-since), read, read.Add(since)} {
				local := s.Local(server(at))
				require.False(t, local.After(at), "rate %v, way %v", rate, rtt)
				require.WithinDuration(t, at, local, roundTrip+since/500)
			}
		}
	}
}

func TestReadingsOfOneClockDoNotContradictEachOther(t *testing.T) {
	const epoch = 1795315007 * time.Second
	start := time.Now()
	at := func(ms int) time.Time { return start.Add(time.Duration(ms) * time.Millisecond) }
	var s Server
	require.False(t, s.Contradicts(at(0), at(5), epoch), "nothing is known yet")
	s.Observe(at(0), at(5), epoch)
	for _, test := range []struct {
		sent, received int
		server         time.Duration // since the epoch
		contradicts    bool
	}{
		{10, 12, 7 * time.Millisecond, false}, // the bounds: 5 to 12 ms have passed
		{10, 12, 12 * time.Millisecond, false},
		{10, 12, 3 * time.Millisecond, true},
		{10, 12, 14 * time.Millisecond, true},
		{1, 2, 0, false}, // sent while the first request was in flight
		{1, 2, -6 * time.Millisecond, true},
		{10000, 10001, 10005 * time.Millisecond, false}, // rates differ by up to 0.1 %
		{10000, 10001, 10020 * time.Millisecond, true},
		{10, 60_000, time.Millisecond * 30_000, false}, // this process slept
	} {
		require.Equal(t, test.contradicts, s.Contradicts(at(test.sent), at(test.received), epoch+test.server), "%+v", test)
	}
}
