//go:build unix

package main

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

func TestRestartGuardHoldsAJobBack(t *testing.T) {
	s, _, client := serve(t)
	require.NotContains(t, findings(t, s, 0), "restart guard")
	says(t, findings(t, s, 0, "--restart-guard", "1h")["restart guard"], levelOK, "no manager has checked")
	require.NoError(t, client.Set(t.Context(), "redislock:history", "predecessor 1", 0).Err())
	says(t, findings(t, s, 0)["restart guard"], levelWarning, "no manager has checked")

	waiter := s.start(t, "run", "--restart-guard", "1h", "key", "true")
	eventually(t, func() bool { return strings.Contains(s.output(t, 0, "ls"), "restart guard") }, "the caller is shown as held back")
	says(t, findings(t, s, 0)["restart guard"], levelWarning, "held back for another")
	require.Contains(t, s.output(t, 0, "inspect", "key"), "kept for a caller that waits; the restart guard holds new locks back")
	require.Contains(t, s.output(t, 0, "inspect", "other"), "free; the restart guard holds new locks back")
	limited := s.start(t, "run", "--wait", "1s", "--quiet", "-E", "0", "--restart-guard", "1h", "other", "true")
	limited.output(exit.NotAcquired)
	require.Contains(t, limited.errOut.String(), "held back for another")
	require.Regexp(t, `(?s)\n +75 .*restart guard.*\n +76 `, s.output(t, 0, "--help"), "the key is free, so the help must name this cause")
	waiter.signal(syscall.SIGTERM)
	waiter.code()

	require.NoError(t, client.FlushAll(t.Context()).Err())
	require.Equal(t, "ran\n", s.output(t, 0, "try", "--restart-guard", "5s", "--ttl", "5s", "key", "echo", "ran"), "a try waits out the pause")
	says(t, findings(t, s, 0)["restart guard"], levelOK, "no restart, flush or failover for")
	s.output(t, exit.Usage, "run", "--restart-guard", "1s", "key", "true") // below the TTL
}

// pausedFor returns a quorum's refusal in the pause.
func pausedFor(left time.Duration) error {
	return &redislock.Error{Op: "acquire", Key: "key", Err: &errs.Pause{Message: "no vote", Left: left}}
}

func TestAWaitOutlastsAQuorumsPauseWithinItsLimit(t *testing.T) {
	t.Parallel()
	const pause, ms = 14500 * time.Millisecond, time.Millisecond
	for name, row := range map[string]struct {
		wait, longer time.Duration // the node in the refusal may have longer to go than the others
		end          time.Duration
	}{
		"no limit":             {end: pause},
		"just above the pause": {wait: pause + ms, end: pause},
		"just below the pause": {wait: pause - ms, end: pause - ms},
		"others vote sooner":   {wait: 20 * time.Second, longer: time.Minute, end: 15 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, warnings := time.Now(), 0
				c := &claim{wait: row.wait}
				_, err := c.await(t.Context(), func(error) { warnings++ }, func(_ context.Context, c *claim) (*redislock.Lock, error) {
					require.InDelta(t, max(row.wait-time.Since(began), 0), c.wait, float64(ms), "the pause counts as waiting")
					if left := pause - time.Since(began); left > 0 {
						return nil, pausedFor(left + row.longer)
					}
					return nil, nil
				})
				require.Equal(t, row.end, time.Since(began))
				require.Equal(t, row.end < pause, err != nil, err)
				require.Equal(t, 1, warnings)
			})
		})
	}
}

func TestJobsWaitOutThePauseOnAQuorumAndACluster(t *testing.T) {
	t.Parallel()
	for name, servers := range map[string]func(*testing.T) string{
		"quorum": func(t *testing.T) string {
			return fmt.Sprint("--quorum -u ", redistest.Start(t).Addr, " -u ", redistest.Start(t).Addr, " -u ", redistest.Start(t).Addr)
		},
		"cluster": func(t *testing.T) string { return "--cluster -u " + redistest.StartCluster(t, 3, 0).Addrs()[0] },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			flags := servers(t)
			start := func(line string) *process {
				return nowhere(t).script(t, "exec $REDISLOCK "+flags+" "+line+" echo ran 2>&1")
			}
			var jobs []*process
			for _, line := range []string{"run a", "run --wait 1h b", "lead c"} {
				jobs = append(jobs, start(line+" --restart-guard 8s --ttl 8s"))
			}
			for _, p := range jobs {
				require.Equal(t, "ran", awaitLine(p, "ran"))
				p.output(0)
			}
			require.Regexp(t, "no vote before|held back", start("run -q -E 0 --wait 3s --restart-guard 1h d").output(exit.NotAcquired))

			stopped := start("run --restart-guard 1h e")
			require.Contains(t, stopped.line(), "restart guard")
			stopped.signal(syscall.SIGTERM)
			require.Contains(t, stopped.output(exit.Signal+int(syscall.SIGTERM)), "ended by signal")
		})
	}
}

func TestRefusedRestartGuardBeginsNoPause(t *testing.T) {
	s, _, client := serve(t)
	for _, args := range [][]string{
		{"run", "--restart-guard", "5", "key", "true"},
		{"lead", "--restart-guard", "5", "key", "true"},
		{"try", "--restart-guard", "30", "--min-hold", "1m", "key", "true"},
	} {
		refused := s.start(t, args...)
		refused.output(exit.Usage)
		require.Contains(t, refused.errOut.String(), "--restart-guard must be at least as long as --ttl and --min-hold")
	}
	require.Empty(t, client.Keys(t.Context(), "*").Val())
	require.NotContains(t, s.output(t, 0, "inspect", "other"), "restart guard")
}

// Another machine has run the job just before the event, which has kept its minimum hold.
func TestTryInThePauseDoesNotRepeatAJob(t *testing.T) {
	s, _, _ := serve(t)
	s.output(t, 0, "try", "--min-hold", "10m", "key", "true")
	require.Empty(t, s.output(t, 9, "try", "-E", "9", "--restart-guard", "1h", "--min-hold", "10m", "key", "echo", "ran"))
}

func TestDoctorFindsThatTheRestartGuardCannotWork(t *testing.T) {
	s, _, _ := serve(t, "--rename-command", "INFO", "")
	says(t, findings(t, s, exit.Unhealthy, "--restart-guard", "30s")["restart guard"], levelProblem, "+info")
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
	with := func(needed string) reported {
		require.NoError(t, client.ConfigSet(t.Context(), "min-replicas-to-write", needed).Err())
		return findings(t, s, 0)["restart guard"]
	}
	says(t, with("0"), levelWarning, "beside its successor", "one less than the number of replicas")
	says(t, with("1"), levelOK)
	says(t, with("2"), levelWarning, "no lock can be acquired or renewed")
}
