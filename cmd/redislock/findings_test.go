//go:build unix

package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// findings runs doctor, and returns what it says, by check.
// A reported is a line of doctor's JSON.
type reported struct{ Server, Check, Level, Text string }

// These are the levels of a reported.
const levelOK, levelWarning, levelProblem = "ok", "warning", "problem"

// findings runs doctor, and returns for each check the first finding that is not ok, or else the last.
func findings(t *testing.T, s site, code int, args ...string) map[string]reported {
	t.Helper()
	all := make(map[string]reported)
	for line := range strings.Lines(s.output(t, code, append([]string{"--json", "doctor"}, args...)...)) {
		var f reported
		require.NoError(t, json.Unmarshal([]byte(line), &f))
		if before, ok := all[f.Check]; !ok || before.Level == levelOK {
			all[f.Check] = f
		}
	}
	return all
}

// says requires a finding of that level whose text has all the parts.
func says(t *testing.T, f reported, l string, parts ...string) {
	t.Helper()
	require.Equal(t, l, f.Level, "%+v", f)
	for _, part := range parts {
		require.Contains(t, f.Text, part)
	}
}
