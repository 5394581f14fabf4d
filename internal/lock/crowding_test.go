package lock

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func turnAt(d time.Duration, wasted bool) turn {
	at := time.Unix(0, 0).Add(d)
	return turn{waited: time.Second, began: at, ended: at, wasted: wasted}
}

func TestCrowdingFollowsFewKeysAndForgetsThem(t *testing.T) {
	var c crowding
	reported := false
	for i := range 1000 {
		reported = c.record(strconv.Itoa(i), turnAt(time.Duration(i)*5*time.Millisecond, true)) || reported
	}
	require.True(t, reported, "although no key has failed twice")
	require.Len(t, c.byKey, maxStreaks)

	c.record("later", turnAt(streakPause+time.Second, true))
	require.Contains(t, c.byKey, "later")

	c.record("healthy", turnAt(time.Minute, false))
	require.Nil(t, c.byKey)
	require.False(t, c.active.Load())
}

func TestHealthyKeysDoNotHideACrowdedOne(t *testing.T) {
	var c crowding
	for round := 1; round <= minRounds; round++ {
		now := time.Duration(round) * time.Second
		require.Equal(t, round == minRounds, c.record("crowded", turnAt(now, true)))
		for i := range 1000 {
			require.False(t, c.record(strconv.Itoa(i), turnAt(now, false)))
		}
	}
}

func TestRareOrBriefFailuresAreNoCrowd(t *testing.T) {
	for _, every := range []time.Duration{streakPause + time.Second, minStreak / 100} {
		var c crowding
		for i := range time.Duration(100) {
			require.False(t, c.record("key", turnAt(i*every, true)))
		}
	}
}
