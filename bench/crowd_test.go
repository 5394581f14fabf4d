package main

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

func TestJobEndsWithItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := load{hold: 300 * time.Millisecond, deadline: time.Second}
		for waited, finishes := range map[time.Duration]bool{600 * time.Millisecond: true, 800 * time.Millisecond: false, time.Second: false} {
			r := request{keys: []string{"key"}}
			arrived := now() - waited
			l.serve(t.Context(), unguarded{}, &r, arrived)
			require.Equal(t, finishes, r.finished, waited)
			require.Equal(t, min(waited+l.hold, l.deadline), now()-arrived)
		}
	})
}

// A scriptedDoer refuses each call if it has a refusal, and otherwise records what the function returns.
type scriptedDoer struct {
	unguarded
	refusal, result error
}

func (d *scriptedDoer) Do(_ context.Context, _ string, work func() error) error {
	if d.refusal != nil {
		return d.refusal
	}
	d.result = work()
	return d.result
}

func TestDoIsToldOfAJobThatIsCutShortAndMayPassItsTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		serve := func(d *scriptedDoer, hold time.Duration) request {
			r := request{keys: []string{"key"}}
			load{hold: hold, deadline: time.Second, byDo: true}.serve(t.Context(), d, &r, now())
			require.NoError(t, r.err)
			return r
		}
		d := new(scriptedDoer)
		require.True(t, serve(d, time.Millisecond).finished)
		require.NoError(t, d.result)
		require.False(t, serve(d, time.Minute).finished)
		require.ErrorIs(t, d.result, context.DeadlineExceeded)

		passed := serve(&scriptedDoer{refusal: errors.Join(redislock.ErrNotAcquired, context.DeadlineExceeded)}, time.Millisecond)
		require.True(t, passed.timedOut)
		require.False(t, passed.acquired || passed.finished)
	})
}

func TestOnlyJobsThatFinishDuringTheWatchCount(t *testing.T) {
	c := crowding{work: time.Second, settle: 10 * time.Second, watch: 10 * time.Second}
	require.Equal(t, figures{"arrived/s": 0.3, "finished/s": 0.2}, c.count([]request{
		{at: 0, finished: true},
		{at: 8 * time.Second, wait: time.Second, finished: true},
		{at: 12 * time.Second, finished: true},
		{at: 13 * time.Second, acquired: true},
		{at: 19 * time.Second, finished: true},
	}))
}

// At the highest demand, callers run into their deadlines and into the wait timeout. Neither fails the round.
func TestEachLibraryRunsTheCrowdScenario(t *testing.T) {
	b := &bench{site: startTestSite(t, single), rounds: 1, log: io.Discard}
	samples, err := b.run(crowd.scenario(true), contenders())
	require.NoError(t, err)
	for _, one := range samples {
		require.Empty(t, one.Failure, one.Peer)
		require.Greater(t, one.Figures["x4-arrived/s"], 3*crowd.capacity(), one.Peer)
		require.LessOrEqual(t, one.Figures["x4-finished/s"], crowd.capacity(), one.Peer)
	}
	require.Regexp(t, `\| 4 × capacity \|( [\d.]+ \|){5}\n`, (&results{Samples: samples}).summary())
}
