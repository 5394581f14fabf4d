package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCPUStealIsAFractionOfElapsedTime(t *testing.T) {
	before := parseCPUTime("cpu  100 0 100 700 0 0 0 100 0 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n")
	after := parseCPUTime("cpu  180 10 120 725 5 5 5 150 70 10\n") // the last two are in the first two
	require.Equal(t, 0.25, *after.stealSince(before))

	require.Nil(t, before.stealSince(before), "no time has passed")
	require.Nil(t, parseCPUTime("cpu  900 0 100 700 0 0 0 99").stealSince(before), "the count went back")
	for _, stat := range []string{"", "cpu  1 2 3 4\n5 6 7 8", "cpu  1 2 3 4 5 6 7 x", "intr 1 2 3 4 5 6 7 8"} {
		require.Nil(t, after.stealSince(parseCPUTime(stat)), stat)
		require.Nil(t, parseCPUTime(stat).stealSince(before), stat)
	}
}

// A quiet host is worth reporting, and is not the same as one of which nothing is known.
func TestCPUStealIsReportedWhenAvailable(t *testing.T) {
	r := someResults()
	require.NotContains(t, r.report(), "steal")
	for text, share := range map[string]float64{"0.0 % CPU steal": 0, "12.5 % CPU steal": 0.125} {
		r.Steal = &share
		folder := t.TempDir()
		require.NoError(t, r.write(folder))
		back, err := readResults(folder + "/results.json")
		require.NoError(t, err)
		require.Contains(t, back.report(), text)
	}
}
