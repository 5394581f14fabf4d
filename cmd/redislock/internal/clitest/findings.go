//go:build unix

package clitest

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A Finding is a line of doctor's JSON.
type Finding struct{ Server, Check, Level, Text string }

// These are the levels of a Finding.
const OK, Warning, Problem = "ok", "warning", "problem"

// Findings runs doctor, and returns for each check the first finding that is not ok, or else the last.
func Findings(t *testing.T, s Site, code int, args ...string) map[string]Finding {
	t.Helper()
	all := make(map[string]Finding)
	for line := range strings.Lines(s.Output(t, code, append([]string{"--json", "doctor"}, args...)...)) {
		var f Finding
		require.NoError(t, json.Unmarshal([]byte(line), &f))
		if before, ok := all[f.Check]; !ok || before.Level == OK {
			all[f.Check] = f
		}
	}
	return all
}

// Says requires a finding of that level whose text has all the parts.
func Says(t *testing.T, f Finding, l string, parts ...string) {
	t.Helper()
	require.Equal(t, l, f.Level, "%+v", f)
	for _, part := range parts {
		require.Contains(t, f.Text, part)
	}
}
