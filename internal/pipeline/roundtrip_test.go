package pipeline

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A longer round trip allows more batches under way; a busier server allows fewer.
func TestBatchesUnderWayFollowFromTheWayAndFromTheLoad(t *testing.T) {
	for _, test := range []struct {
		way, recent time.Duration
		connections int
		want        int
	}{
		{0, 0, 20, 2}, // not known yet
		{40 * time.Microsecond, 40 * time.Microsecond, 20, 2},
		{40 * time.Microsecond, 10 * time.Millisecond, 20, 2},
		{500 * time.Microsecond, 500 * time.Microsecond, 20, 4},
		{time.Millisecond, time.Millisecond, 20, 8},
		{time.Millisecond, 1200 * time.Microsecond, 20, 8}, // which is no load
		{time.Millisecond, 1750 * time.Microsecond, 20, 4},
		{time.Millisecond, 10 * time.Millisecond, 20, 2},
		{100 * time.Millisecond, 100 * time.Millisecond, 20, 8},
		{100 * time.Millisecond, 100 * time.Millisecond, 10, 5},
		{100 * time.Millisecond, 100 * time.Millisecond, 1, 2},
	} {
		s := &Server[*asked]{group: new(Group), mostAtOnce: atOnceBy(test.connections)}
		s.way.shortest, s.way.Recent = test.way, test.recent
		require.Equal(t, test.want, s.atOnce(), "%+v", test)
	}
}

func TestServersOfAQuorumShareWhatMayBeInFlight(t *testing.T) {
	for way, want := range map[time.Duration]int{time.Millisecond: 2, 1500 * time.Microsecond: 4, 3 * time.Millisecond: 8} {
		s := &Server[*asked]{group: &Group{FanOut: 3}, mostAtOnce: maxAtOnce}
		s.way.shortest, s.way.Recent = way, way
		require.Equal(t, want, s.atOnce(), way)
	}
}
