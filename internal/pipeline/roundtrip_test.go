package pipeline

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// A longer round trip allows more batches under way; a busier server allows fewer.
func TestBatchesUnderWayFollowFromTheWayAndFromTheLoad(t *testing.T) {
	for _, test := range []struct {
		way, recent time.Duration
		want        int
	}{
		{0, 0, 2}, // not known yet
		{40 * time.Microsecond, 40 * time.Microsecond, 2},
		{40 * time.Microsecond, 10 * time.Millisecond, 2},
		{500 * time.Microsecond, 500 * time.Microsecond, 4},
		{time.Millisecond, time.Millisecond, 8},
		{time.Millisecond, 1200 * time.Microsecond, 8}, // which is no load
		{time.Millisecond, 1750 * time.Microsecond, 4},
		{time.Millisecond, 10 * time.Millisecond, 2},
		{100 * time.Millisecond, 100 * time.Millisecond, 12},
	} {
		s := &Server[*asked]{group: new(Group), mostAtOnce: maxAtOnce}
		s.way.shortest, s.way.Recent = test.way, test.recent
		require.Equal(t, test.want, s.atOnce(), "%+v", test)
	}
}

func TestBatchesLeaveHalfOfTheConnectionsToTheApplication(t *testing.T) {
	for name, test := range map[string]struct {
		options *redis.Options
		want    int
	}{
		"the defaults on two cores":   {&redis.Options{PoolSize: 20}, maxAtOnce},
		"a small main pool":           {&redis.Options{PoolSize: 2}, 6},
		"few active connections":      {&redis.Options{PoolSize: 100, MaxActiveConns: 4}, 7},
		"a small pool for pipelines":  {&redis.Options{PoolSize: 8, PipelinePoolSize: 2}, 5},
		"no pool for pipelines":       {&redis.Options{PoolSize: 10, PipelinePoolSize: -1}, 5},
		"one connection for them all": {&redis.Options{PoolSize: 1, PipelinePoolSize: -1}, minAtOnce},
	} {
		s := &Server[*asked]{}
		client := redis.NewClient(test.options)
		s.Init(new(Group), nil, client, client)
		s.way.shortest = time.Second
		require.Equal(t, test.want, s.atOnce(), name)
		require.NoError(t, client.Close())
	}
}

func TestServersOfAQuorumShareWhatMayBeInFlight(t *testing.T) {
	for way, want := range map[time.Duration]int{time.Millisecond: 2, 1500 * time.Microsecond: 4, 3 * time.Millisecond: 8} {
		s := &Server[*asked]{group: &Group{FanOut: 3}, mostAtOnce: maxAtOnce}
		s.way.shortest, s.way.Recent = way, way
		require.Equal(t, want, s.atOnce(), way)
	}
}
