package pipeline

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// measured returns what is known of a server that has given many replies.
func measured(shortest, recent time.Duration) RoundTrip {
	return RoundTrip{shortest: shortest, Recent: recent, replies: 1000}
}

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
		s.way = measured(test.way, test.recent)
		require.Equal(t, test.want, s.atOnce(), "%+v", test)
	}
}

func TestMakingAConnectionIsNoDistance(t *testing.T) {
	start(t, func(u *user) {
		u.connecting = 50 * time.Millisecond
		u.answerAfter(10 * time.Millisecond)
		require.True(t, u.says(func() bool { return u.server.Way().Estimate() == 10*time.Millisecond }))
	})
}

// The first reply is slow, as Redis had to compile a script. The burst that follows must not take that for distance.
func TestSlowFirstReplyOpensNoFurtherConnections(t *testing.T) {
	start(t, func(u *user) {
		u.answerAfter(3 * time.Millisecond)
		u.submit("a")
		a := u.arrives("a")
		u.submit("b")
		b := u.arrives("b")
		u.submit("c")
		synctest.Wait()
		assert.Empty(t, u.came, "a third batch is in flight")
		a <- nil
		b <- nil
		u.arrives("c") <- nil
	})
}

func TestBatchesUnderWayRiseWithTheReplies(t *testing.T) {
	s := &Server[*asked]{group: new(Group), mostAtOnce: maxAtOnce}
	var limits []int
	for range 7 {
		for range 4 {
			s.way.Observe(10*time.Millisecond, time.Now())
		}
		limits = append(limits, s.atOnce())
	}
	require.Equal(t, []int{2, 4, 6, 8, 10, 12, 12}, limits)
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
		s.way = measured(time.Second, time.Second)
		require.Equal(t, test.want, s.atOnce(), name)
		require.NoError(t, client.Close())
	}
}

func TestServersOfAQuorumShareWhatMayBeInFlight(t *testing.T) {
	for way, want := range map[time.Duration]int{time.Millisecond: 2, 1500 * time.Microsecond: 4, 3 * time.Millisecond: 8} {
		s := &Server[*asked]{group: &Group{FanOut: 3}, mostAtOnce: maxAtOnce}
		s.way = measured(way, way)
		require.Equal(t, want, s.atOnce(), way)
	}
}
