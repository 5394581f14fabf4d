package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyTheFuzzDeadlineErrorIsIgnored(t *testing.T) {
	const head, tail = "fuzz: elapsed: 22s, execs: 300263\n--- FAIL: FuzzStanding (22.06s)\n", "FAIL\nexit status 1\n"
	require.Regexp(t, outOfTime, head+"    context deadline exceeded\n"+tail)
	for _, failure := range []string{
		"    context deadline exceeded\n    Failing input written to testdata/fuzz/FuzzStanding/1\n",
		"    --- FAIL: FuzzStanding (0.00s)\n        x_test.go:44: context deadline exceeded\n",
		"    fuzzing process hung or terminated unexpectedly: exit status 2\n",
	} {
		require.NotRegexp(t, outOfTime, head+failure+tail)
	}
}
