//go:build unix

package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRestartGuardHoldsAJobBack(t *testing.T) {
	s, _, _ := serve(t)
	require.NotContains(t, findings(t, s, 0), "restart guard")
	says(t, findings(t, s, 0, "--restart-guard", "1h")["restart guard"], warning, "no manager has checked")

	try := s.start(t, "run", "--try", "--quiet", "-E", "0", "--restart-guard", "1h", "key", "true")
	try.output(codeNotAcquired)
	require.Contains(t, try.errOut.String(), "held back for another")
	says(t, findings(t, s, 0, "--restart-guard", "1h")["restart guard"], warning, "held back for another")

	require.Equal(t, "ran\n", s.output(t, 0, "run", "--restart-guard", "5s", "--ttl", "5s", "key", "echo", "ran"))
	says(t, findings(t, s, 0)["restart guard"], good, "no restart, flush or failover for")
	s.output(t, codeUsage, "run", "--restart-guard", "1s", "key", "true") // below the TTL
}

func TestDoctorFindsThatTheRestartGuardCannotWork(t *testing.T) {
	s, _, _ := serve(t, "--rename-command", "INFO", "")
	says(t, findings(t, s, codeUnhealthy, "--restart-guard", "30s")["restart guard"], bad, "+info")
}
