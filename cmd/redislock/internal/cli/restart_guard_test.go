//go:build unix

package cli

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

func TestRestartGuardHoldsAJobBack(t *testing.T) {
	s, _, client := clitest.Serve(t)
	require.NotContains(t, clitest.Findings(t, s, 0), "restart guard")
	clitest.Says(t, clitest.Findings(t, s, 0, "--restart-guard", "1h")["restart guard"], clitest.OK, "no manager has checked")
	require.NoError(t, client.Set(t.Context(), "redislock:history", "predecessor 1", 0).Err())
	clitest.Says(t, clitest.Findings(t, s, 0)["restart guard"], clitest.Warning, "no manager has checked")

	waiter := s.Start(t, "run", "--restart-guard", "1h", "key", "true")
	clitest.Eventually(t, func() bool { return strings.Contains(s.Output(t, 0, "ls"), "restart guard") }, "the caller is shown as held back")
	clitest.Says(t, clitest.Findings(t, s, 0)["restart guard"], clitest.Warning, "held back for another")
	require.Contains(t, s.Output(t, 0, "inspect", "key"), "kept for a caller that waits; the restart guard holds new locks back")
	require.Contains(t, s.Output(t, 0, "inspect", "other"), "free; the restart guard holds new locks back")
	limited := s.Start(t, "run", "--wait", "1s", "--quiet", "-E", "0", "--restart-guard", "1h", "other", "true")
	limited.Output(exit.NotAcquired)
	require.Contains(t, limited.ErrOut.String(), "held back for another")
	require.Regexp(t, `(?s)\n +75 .*restart guard.*\n +76 `, s.Output(t, 0, "--help"), "the key is free, so the help must name this cause")
	waiter.Signal(syscall.SIGTERM)
	waiter.Code()

	require.NoError(t, client.FlushAll(t.Context()).Err())
	require.Equal(t, "ran\n", s.Output(t, 0, "try", "--restart-guard", "5s", "--ttl", "5s", "key", "echo", "ran"), "a try waits out the pause")
	clitest.Says(t, clitest.Findings(t, s, 0)["restart guard"], clitest.OK, "no restart, flush or failover for")
	s.Output(t, exit.Usage, "run", "--restart-guard", "1s", "key", "true") // below the TTL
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
			start := func(line string) *clitest.Process {
				return clitest.Nowhere(t).Script(t, "exec $REDISLOCK "+flags+" "+line+" echo ran 2>&1")
			}
			var jobs []*clitest.Process
			for _, line := range []string{"run a", "run --wait 1h b", "lead c"} {
				jobs = append(jobs, start(line+" --restart-guard 8s --ttl 8s"))
			}
			for _, p := range jobs {
				require.Equal(t, "ran", awaitLine(p, "ran"))
				p.Output(0)
			}
			require.Regexp(t, "no vote before|held back", start("run -q -E 0 --wait 3s --restart-guard 1h d").Output(exit.NotAcquired))

			stopped := start("run --restart-guard 1h e")
			require.Contains(t, stopped.Line(), "restart guard")
			stopped.Signal(syscall.SIGTERM)
			require.Contains(t, stopped.Output(exit.Signal+int(syscall.SIGTERM)), "ended by signal")
		})
	}
}

func TestRefusedRestartGuardBeginsNoPause(t *testing.T) {
	s, _, client := clitest.Serve(t)
	for _, args := range [][]string{
		{"run", "--restart-guard", "5", "key", "true"},
		{"lead", "--restart-guard", "5", "key", "true"},
		{"try", "--restart-guard", "30", "--min-hold", "1m", "key", "true"},
	} {
		refused := s.Start(t, args...)
		refused.Output(exit.Usage)
		require.Contains(t, refused.ErrOut.String(), "--restart-guard must be at least as long as --ttl and --min-hold")
	}
	require.Empty(t, client.Keys(t.Context(), "*").Val())
	require.NotContains(t, s.Output(t, 0, "inspect", "other"), "restart guard")
}

// Another machine has run the job just before the event, which has kept its minimum hold.
func TestTryInThePauseDoesNotRepeatAJob(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	s.Output(t, 0, "try", "--min-hold", "10m", "key", "true")
	require.Empty(t, s.Output(t, 9, "try", "-E", "9", "--restart-guard", "1h", "--min-hold", "10m", "key", "echo", "ran"))
}

func TestDoctorFindsThatTheRestartGuardCannotWork(t *testing.T) {
	s, _, _ := clitest.Serve(t, "--rename-command", "INFO", "")
	clitest.Says(t, clitest.Findings(t, s, exit.Unhealthy, "--restart-guard", "30s")["restart guard"], clitest.Problem, "+info")
}

// A promoted replica has one replica fewer than its predecessor had, and must still take writes.
func TestDoctorAsksForNoMoreReplicasThanAFailoverLeaves(t *testing.T) {
	s, master, client := clitest.Serve(t, "--repl-diskless-sync-delay", "0")
	host, port, _ := strings.Cut(master.Addr, ":")
	for range 2 {
		redistest.Start(t, "--replicaof", host, port)
	}
	require.Eventually(t, func() bool {
		return strings.Count(client.Info(t.Context(), "replication").Val(), "state=online") == 2
	}, time.Minute, 10*time.Millisecond)
	s.Output(t, 0, "run", "--restart-guard", "5s", "--ttl", "5s", "key", "true")
	with := func(needed string) clitest.Finding {
		require.NoError(t, client.ConfigSet(t.Context(), "min-replicas-to-write", needed).Err())
		return clitest.Findings(t, s, 0)["restart guard"]
	}
	clitest.Says(t, with("0"), clitest.Warning, "beside its successor", "one less than the number of replicas")
	clitest.Says(t, with("1"), clitest.OK)
	clitest.Says(t, with("2"), clitest.Warning, "no lock can be acquired or renewed")
}
