//go:build unix

package cli

import (
	"strings"
	"syscall"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

func TestBadReplicasAreAUsageError(t *testing.T) {
	t.Parallel()
	env := map[string]string{"REDIS_URL": string(clitest.Nowhere(t))}
	for _, command := range []string{"run key FLAGS true", "try FLAGS key true", "lead key FLAGS true", "doctor FLAGS"} {
		for flags, want := range map[string]string{
			"--replicas 0": "1 or more", "--replicas -1": "1 or more", "--replicas all": "whole number", "--replicas 1 --quorum": "cannot be used together",
		} {
			code, text := here(env, strings.Fields(strings.Replace(command, "FLAGS", flags, 1))...)
			require.Equal(t, exit.Usage, code, text)
			require.Contains(t, text, want)
		}
	}
}

func TestTooFewReplicasAreNoConflict(t *testing.T) {
	t.Parallel()
	servers := redistest.StartPatientSentinels(t, 1, 1).Sentinels
	client := clitest.ClientOf(t, servers.Master)
	require.NoError(t, clitest.ClientOf(t, servers.Sentinels[0]).Do(t.Context(), "sentinel", "remove", servers.Name).Err())
	s, patient := clitest.Site(servers.Master.Addr), clitest.Site(servers.Master.Addr+"?read_timeout=12s")
	start := func(s clitest.Site, line string) *clitest.Process {
		return s.Start(t, strings.Fields(line+" echo ran")...)
	}
	fails := func(p *clitest.Process, cause string) {
		t.Helper()
		require.Empty(t, p.Output(exit.Unreachable))
		require.Contains(t, p.ErrOut.String(), cause)
	}

	for _, command := range []string{"run", "try", "lead"} {
		require.Equal(t, "ran\n", start(patient, command+" --replicas 1 key").Output(0))
	}
	require.NoError(t, client.Set(t.Context(), "taken", "another", 0).Err())
	require.Empty(t, start(patient, "try -E 9 --replicas 1 taken").Output(9))

	fails(start(s, "try -q -E 0 --replicas 2 a"), "of 2 replicas confirmed")
	fails(start(s, "run -q -E 0 --replicas 2 --shared b"), "of 2 replicas confirmed")
	fails(start(s, "run -q -E 0 --replicas 2 --wait 100ms c"), "--replicas 2")

	leader := s.Script(t, "exec $REDISLOCK lead --replicas 2 d echo ran 2>&1")
	clitest.Eventually(t, func() bool {
		line := leader.Line()
		require.NotEqual(t, "ran", line)
		return strings.Contains(line, "of 2 replicas confirmed")
	}, "lead logs the cause")
}

// The master has no replica at the first try. Then redislock is suspended, so that each change precedes its second try.
func TestUnconfirmedTryIsRepeatedWithinItsMinimumHold(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		minHold                    string
		replica, taken, terminated bool
		code                       int
	}{
		"the replica catches up":   {minHold: "10m", replica: true},
		"the replica stays away":   {minHold: "10m", code: exit.Unreachable},
		"another machine is first": {minHold: "10m", replica: true, taken: true, code: exit.Unreachable},
		"the hold is too short":    {minHold: "8s", replica: true, code: exit.Unreachable},
		"a signal ends the pause":  {minHold: "10m", terminated: true, code: exit.Signal + int(syscall.SIGTERM)},
	} {
		t.Run(name, func(t *testing.T) {
			s, master, client := clitest.Serve(t, "--repl-diskless-sync-delay", "0", "--notify-keyspace-events", "Eg")
			released := client.Subscribe(t.Context(), "__keyevent@0__:del")
			defer released.Close()
			_, err := released.Receive(t.Context())
			require.NoError(t, err)
			p := (s + "?read_timeout=6s").Start(t, "try", "-q", "-E", "0", "--replicas", "1", "--min-hold", c.minHold, "key", "echo", "ran")
			_, err = released.ReceiveTimeout(t.Context(), clitest.Within)
			require.NoError(t, err)

			_ = p.Cmd.Process.Signal(syscall.SIGSTOP) // it may have exited
			if c.replica {
				host, port, _ := strings.Cut(master.Addr, ":")
				redistest.Start(t, "--replicaof", host, port)
				clitest.AwaitReplicas(t, client, 1)
			}
			if c.taken {
				require.NoError(t, client.Set(t.Context(), "key", "another", 0).Err())
			}
			if c.terminated {
				p.Signal(syscall.SIGTERM)
			}
			_ = p.Cmd.Process.Signal(syscall.SIGCONT)

			require.Equal(t, c.code == 0, p.Output(c.code) == "ran\n")
			if c.code == exit.Unreachable {
				require.Contains(t, p.ErrOut.String(), "0 of 1 replicas confirmed")
			}
		})
	}
}

// The waiter's turn comes, and its wait ends while it has the key and waits for the replica.
func TestWaiterDoesNotTakeItselfForAConflict(t *testing.T) {
	s, master, client := clitest.Serve(t, "--repl-diskless-sync-delay", "0")
	host, port, _ := strings.Cut(master.Addr, ":")
	replica := redistest.Start(t, "--replicaof", host, port)
	clitest.AwaitReplicas(t, client, 1)
	holder := s.Start(t, "run", "key", "-c", "echo held; exec sleep 600")
	holder.Line()
	waiter := (s + "?read_timeout=14s").Start(t, "run", "-q", "-E", "0", "--replicas", "1", "--wait", "6s", "key", "echo", "ran")
	clitest.AwaitWaiter(t, client, "key")
	clitest.Eventually(t, func() bool { return strings.Contains(client.Info(t.Context(), "clients").Val(), "blocked_clients:0") }, "the replica has its place")
	replica.Kill()
	holder.Signal(syscall.SIGTERM)
	require.Empty(t, waiter.Output(exit.Unreachable))
	require.Contains(t, waiter.ErrOut.String(), "before the replicas answered")
}
