//go:build unix

package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/redistest"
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

// A promoted replica has one replica fewer than its predecessor had, and must still take writes.
func TestDoctorAsksForNoMoreReplicasThanAFailoverLeaves(t *testing.T) {
	s, master, client := serve(t, "--repl-diskless-sync-delay", "0")
	host, port, _ := strings.Cut(master.Addr, ":")
	for range 2 {
		redistest.Start(t, "--replicaof", host, port)
	}
	require.Eventually(t, func() bool {
		return strings.Count(client.Info(t.Context(), "replication").Val(), "state=online") == 2
	}, time.Minute, 10*time.Millisecond)
	s.output(t, 0, "run", "--restart-guard", "5s", "--ttl", "5s", "key", "true")
	with := func(needed string) finding {
		require.NoError(t, client.ConfigSet(t.Context(), "min-replicas-to-write", needed).Err())
		return findings(t, s, 0)["restart guard"]
	}
	says(t, with("0"), warning, "beside its successor", "one less than the number of replicas")
	says(t, with("1"), good)
	says(t, with("2"), warning, "no lock can be acquired or renewed")
}
