package pipeline

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// measuredRTT returns the RoundTrip of a server that has given many replies.
func measuredRTT(shortest, recent time.Duration) RoundTrip {
	return RoundTrip{shortest: windowedMin{shortest}, recent: recent, replies: 1000}
}

// A longer round trip allows more batches in flight; a busier server allows fewer.
func TestInFlightLimitTracksRTTAndLoad(t *testing.T) {
	for _, test := range []struct {
		rtt, recent time.Duration
		want        int
	}{
		{0, 0, 2}, // not known yet
		{40 * time.Microsecond, 40 * time.Microsecond, 2},
		{40 * time.Microsecond, 10 * time.Millisecond, 2},
		{500 * time.Microsecond, 500 * time.Microsecond, 4},
		{time.Millisecond, time.Millisecond, 8},
		{time.Millisecond, 1200 * time.Microsecond, 8}, // within latencyTolerance
		{time.Millisecond, 1750 * time.Microsecond, 4},
		{time.Millisecond, 10 * time.Millisecond, 2},
		{100 * time.Millisecond, 100 * time.Millisecond, 12},
	} {
		s := &Server[*echoRequest]{dispatcher: new(Dispatcher), poolLimit: maxInFlight}
		s.rtt = measuredRTT(test.rtt, test.recent)
		require.Equal(t, test.want, s.inFlightLimit(), "%+v", test)
	}
}

func TestJitterDoesNotLowerInFlightLimit(t *testing.T) {
	const ms = time.Millisecond
	s, now := &Server[*echoRequest]{dispatcher: new(Dispatcher), poolLimit: maxInFlight}, time.Now()
	// limitAfter observes one reply per millisecond for span, cycling through times, and returns the in-flight limit.
	limitAfter := func(span time.Duration, times ...time.Duration) int {
		for i := range int(span / ms) {
			now = now.Add(ms)
			s.rtt.Observe(times[i%len(times)], now)
		}
		return s.inFlightLimit()
	}
	jittery := []time.Duration{2 * ms, 3 * ms, 2 * ms, 5 * ms}
	require.Equal(t, maxInFlight, limitAfter(time.Minute, jittery...))
	require.Equal(t, 3, limitAfter(100*ms, 7*ms, 8*ms), "load")
	require.Equal(t, 3, limitAfter(time.Minute, 2*ms, 8*ms, 9*ms, 8*ms, 8*ms, 8*ms, 8*ms, 8*ms), "lasting load, with some quick replies")
	require.Equal(t, maxInFlight, limitAfter(100*ms, jittery...), "the load is over")

	limitAfter(time.Minute, 2*ms)
	require.Equal(t, 8, limitAfter(100*ms, jittery...), "where there was no jitter, the same delays are load")
	require.Equal(t, maxInFlight, limitAfter(2*roundTripWindow, jittery...), "the period without jitter has left the window")
}

func TestRTTExcludesConnectTime(t *testing.T) {
	withFakeUser(t, func(u *fakeUser) {
		u.connecting = 50 * time.Millisecond
		u.answerAfter(10 * time.Millisecond)
		require.True(t, u.locked(func() bool { return u.server.RTT().Estimate() == 10*time.Millisecond }))
	})
}

// The first reply is slow, as Redis has to compile a script. That reply alone must not raise the in-flight limit.
func TestSlowFirstReplyOpensNoFurtherConnections(t *testing.T) {
	withFakeUser(t, func(u *fakeUser) {
		u.answerAfter(3 * time.Millisecond)
		u.submit("a")
		a := u.expectBatch("a")
		u.submit("b")
		b := u.expectBatch("b")
		u.submit("c")
		synctest.Wait()
		assert.Empty(t, u.received, "a third batch is in flight")
		a <- nil
		b <- nil
		u.expectBatch("c") <- nil
	})
}

func TestInFlightLimitStartsSlowly(t *testing.T) {
	s := &Server[*echoRequest]{dispatcher: new(Dispatcher), poolLimit: maxInFlight}
	var limits []int
	for range 7 {
		for range 4 {
			s.rtt.Observe(10*time.Millisecond, time.Now())
		}
		limits = append(limits, s.inFlightLimit())
	}
	require.Equal(t, []int{2, 4, 6, 8, 10, 12, 12}, limits)
}

func TestInFlightLimitIsHalfOfConnectionPool(t *testing.T) {
	for name, test := range map[string]struct {
		options      *redis.Options
		forPipelines int // PipelinePoolSize
		want         int
	}{
		"the defaults on two cores":  {&redis.Options{PoolSize: 20}, 0, maxInFlight},
		"a small main pool":          {&redis.Options{PoolSize: 2}, 0, 6},
		"few active connections":     {&redis.Options{PoolSize: 100, MaxActiveConns: 6}, 0, 8},
		"a small pool for pipelines": {&redis.Options{PoolSize: 8}, 2, 5},
		"no pool for pipelines":      {&redis.Options{PoolSize: 10}, -1, 5},
		"a single connection":        {&redis.Options{PoolSize: 1}, -1, minInFlight},
	} {
		s := &Server[*echoRequest]{}
		test.options.PipelinePoolSize = test.forPipelines
		client := redis.NewClient(test.options)
		s.Init(new(Dispatcher), new(Budget), nil, client, client)
		s.rtt = measuredRTT(time.Second, time.Second)
		require.Equal(t, test.want, s.inFlightLimit(), name)
		require.NoError(t, client.Close())
	}
	require.Equal(t, 8, halfOfPools(&redis.Options{PoolSize: 6}, 10))
}

func TestQuorumNodesShareInFlightLimit(t *testing.T) {
	for rtt, want := range map[time.Duration]int{time.Millisecond: 2, 1500 * time.Microsecond: 4, 3 * time.Millisecond: 8} {
		s := &Server[*echoRequest]{dispatcher: &Dispatcher{limits: Limits{FanOut: 3}}, poolLimit: maxInFlight}
		s.rtt = measuredRTT(rtt, rtt)
		require.Equal(t, want, s.inFlightLimit(), rtt)
	}
}

func TestBusyServerGetsMoreTime(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		lease, reply, ago, want time.Duration
		overtaken               bool
	}{
		"a quick reply":     {lease: time.Minute, reply: 10 * ms, want: StallAfter},
		"a slow reply":      {lease: time.Minute, reply: 500 * ms, ago: 1999 * ms, want: 2000 * ms},
		"a while ago":       {lease: time.Minute, reply: 500 * ms, ago: 2000 * ms, want: StallAfter},
		"a very slow reply": {lease: time.Minute, reply: 4000 * ms, want: maxBusyTimeout},
		"a slow connection": {lease: time.Minute, reply: 500 * ms, overtaken: true, want: StallAfter},
		"a short lease":     {lease: 3000 * ms, reply: 500 * ms, want: 500 * ms},
		"an unknown lease":  {reply: 500 * ms, want: StallAfter},
	} {
		synctest.Test(t, func(t *testing.T) {
			var r RoundTrip
			r.Observe(ms, time.Now())
			r.ObserveLease(c.lease)
			time.Sleep(c.reply)
			if c.overtaken {
				r.Observe(ms, time.Now())
			}
			r.Observe(c.reply, time.Now())
			time.Sleep(c.ago)
			require.Equal(t, c.want, r.ScaleTimeout(StallAfter), name)
			require.Equal(t, StallAfter, r.ScaleForDistance(StallAfter), name)
		})
	}
}

func TestOneSilentConnectionIsNoSilentServer(t *testing.T) {
	now := time.Now()
	s := Server[*echoRequest]{inFlight: []*Batch[*echoRequest]{{Began: now.Add(-time.Minute)}}}
	s.rtt.Observe(time.Millisecond, now.Add(-time.Hour))
	require.True(t, s.AnswersNothing())
	s.rtt.Observe(time.Millisecond, now)
	require.False(t, s.AnswersNothing())
}
