package congestion

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const ms = time.Millisecond

// The limits are those of docs/limits.md and docs/protocol.md.
func TestEachSavingBeginsAboveItsLag(t *testing.T) {
	for name, c := range map[string]struct {
		saves func(Lag) bool
		above time.Duration
	}{
		"any":          {Lag.IsCongested, 0},
		"claim":        {func(l Lag) bool { return l.ExpectsQueue(RecentJoins{}, 0) }, 0},
		"watch":        {func(l Lag) bool { return l.PutsOffWatching(0, 0) }, 0},
		"late watch":   {func(l Lag) bool { return l.PutsOffWatching(0, time.Hour) }, 150 * ms},
		"subscription": {Lag.VotesAgainFirst, 50 * ms},
		"lookup":       {Lag.SkipsHolderLookup, 100 * ms},
		"notice":       {Lag.SkipsNotice, 150 * ms},
		"recheck":      {func(l Lag) bool { return l.PutsOffRecheck(0) }, 333 * ms},
	} {
		require.False(t, c.saves(Lag(c.above)), name)
		require.True(t, c.saves(Lag(c.above+ms)), name)
	}
}

func TestLongHoldEndsTheDelays(t *testing.T) {
	for heldFor, want := range map[time.Duration]bool{2499 * ms: true, 2500 * ms: false} {
		require.Equal(t, want, Lag(time.Second).PutsOffWatching(heldFor, 0), heldFor)
		require.Equal(t, want, Lag(100*ms).PutsOffWatching(0, heldFor), heldFor)
		require.Equal(t, want, Lag(time.Second).PutsOffRecheck(heldFor), heldFor)
		require.Equal(t, want, IsBrief(heldFor), heldFor)
	}
}

func TestExpectsQueue(t *testing.T) {
	var joins RecentJoins
	for _, c := range []struct {
		grants, requests int
		want             bool
	}{
		{8, 0, false},
		{1000, 0, false},
		{7, 15, true},
		{0, 16, false},
	} {
		joins.RecordJoin()
		for range c.grants {
			joins.RecordGrant()
		}
		require.Equal(t, c.want, Lag(time.Second).ExpectsQueue(joins, c.requests), "%+v", c)
	}
}

func TestBackoffIsBounded(t *testing.T) {
	require.Equal(t, 300*ms, Backoff(100*ms))
	require.Equal(t, time.Second, Backoff(time.Minute))
}

func TestBriefBackoffLeavesTimeForTwoVotes(t *testing.T) {
	for left, want := range map[time.Duration]time.Duration{time.Second: 300 * ms, 350 * ms: 150 * ms, 200 * ms: 0, -ms: 0} {
		require.Equal(t, want, BriefBackoff(300*ms, 100*ms, left), left)
	}
}
