//go:build unix

package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

func TestRunHoldsTheLockWhileItsCommandRuns(t *testing.T) {
	s, _, client := clitest.Serve(t)
	p := s.Start(t, "run", "--ttl", "3s", "key", "--", "sh", "-c", `echo $REDISLOCK_KEY; echo $REDISLOCK_TOKEN; kill -STOP $$; exit 7`)
	require.Equal(t, "key", p.Line())
	token, err := strconv.ParseInt(p.Line(), 10, 64)
	require.NoError(t, err)
	require.Positive(t, token)
	require.False(t, clitest.Free(t, client, "key"))
	require.Empty(t, s.Output(t, exit.NotAcquired, "run", "--try", "key", "--", "echo", "no"))
	require.Empty(t, s.Output(t, exit.NotAcquired, "run", "--wait", "10ms", "key", "--", "echo", "no"))

	require.NoError(t, client.Del(t.Context(), "key").Err())
	require.Equal(t, exit.Lost, p.Code())

	require.Equal(t, "next\n", s.Output(t, 7, "run", "--try", "key", "--", "sh", "-c", "echo next; exit 7"))
	require.True(t, clitest.Free(t, client, "key"))

	require.Equal(t, "once\n", s.Output(t, 0, "run", "--min-hold", "1m", "job", "--", "echo", "once"))
	require.Empty(t, s.Output(t, exit.NotAcquired, "run", "--try", "job", "--", "echo", "once"))
}

func TestASignalEndsTheWait(t *testing.T) {
	s, _, client := clitest.Serve(t)
	require.NoError(t, client.Set(t.Context(), "key", "another", 0).Err())
	for _, command := range []string{"run", "lead"} {
		p := s.Start(t, command, "key", "--", "echo", "no")
		waits := func() bool { return client.ZCard(t.Context(), "redislock:queue:{key}").Val() == 1 }
		clitest.Eventually(t, waits, "it waits")
		p.Signal(syscall.SIGINT)
		require.Equal(t, exit.Signal+int(syscall.SIGINT), p.Code(), "%s", &p.ErrOut)
		require.False(t, waits())
	}
}

func TestExitCodes(t *testing.T) {
	t.Parallel()
	nobody := clitest.Nowhere(t)
	for name, c := range map[string]struct {
		code int
		args []string
	}{
		"unreachable":      {exit.Unreachable, []string{"run", "--try", "key", "--", "true"}},
		"ls unreachable":   {exit.Unreachable, []string{"ls"}},
		"doctor":           {exit.Unreachable, []string{"doctor"}},
		"no command":       {exit.Usage, []string{"run", "key"}},
		"no key":           {exit.Usage, []string{"run", "--", "true"}},
		"unknown flag":     {exit.Usage, []string{"run", "--unknown"}},
		"unknown command":  {exit.Usage, []string{"unknown"}},
		"reserved key":     {exit.Usage, []string{"run", "redislock:x", "--", "true"}},
		"grace":            {exit.Usage, []string{"run", "--ttl", "3s", "--grace", "2s", "key", "--", "true"}},
		"try and wait":     {exit.Usage, []string{"run", "--try", "--wait", "1s", "key", "--", "true"}},
		"several URLs":     {exit.Usage, []string{"ls", "--url", "redis://a", "--url", "redis://b"}},
		"two topologies":   {exit.Usage, []string{"ls", "--cluster", "--quorum"}},
		"a quorum of one":  {exit.Usage, []string{"ls", "--quorum"}},
		"not found":        {exit.NotFound, []string{"run", "key", "--", "no-such-command"}},
		"no such path":     {exit.NotFound, []string{"run", "key", "--", "/no/such/command"}},
		"not a program":    {exit.CannotRun, []string{"run", "key", "--", "/"}},
		"help is no error": {0, []string{"run", "--help"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := nobody.Start(t, c.args...)
			p.Output(c.code)
			if c.code != 0 && name != "doctor" {
				warning := ""
				if c.code == exit.Unreachable { // the client's random pauses between dials may add up to the 2.5 s after which it is logged
					warning = `(time=\S+ level=WARN msg="redislock: requests are not served, [^\n]+\n)?`
				}
				require.Regexp(t, `(?s)^`+warning+`redislock: .+\n$`, p.ErrOut.String())
			}
		})
	}
}

func TestLeadRunsItsCommandWhileItLeads(t *testing.T) {
	s, _, client := clitest.Serve(t)
	first := s.Start(t, "lead", "--ttl", "3s", "--proclaim", "first:80", "key", "--", "sh", "-c", "echo $REDISLOCK_TOKEN; exec sleep 100")
	token := first.Line()
	require.NotEmpty(t, token)
	clitest.Eventually(t, func() bool {
		return client.HGet(t.Context(), "redislock:about:{key}", "proclaim").Val() == "first:80"
	}, "it is known")
	require.Contains(t, s.Output(t, 0, "inspect", "key"), "leader first:80")

	require.NoError(t, client.Del(t.Context(), "key").Err())
	again := first.Line() // the command is started anew, in another term
	require.Greater(t, again, token)

	second := s.Start(t, "lead", "--ttl", "3s", "key", "--", "sh", "-c", "echo $REDISLOCK_TOKEN; exit 5")
	clitest.Eventually(t, func() bool { return client.ZCard(t.Context(), "redislock:queue:{key}").Val() == 1 }, "it waits")
	first.Signal(syscall.SIGTERM)
	require.Equal(t, exit.Signal+int(syscall.SIGTERM), first.Code())
	require.Contains(t, first.ErrOut.String(), `the command was terminated: "key"`)
	require.Greater(t, second.Line(), again)
	require.Equal(t, 5, second.Code())
	require.True(t, clitest.Free(t, client, "key"))
}

// The release finds what no renewal had time for.
func TestLockLossDetectedAfterTheCommandExits(t *testing.T) {
	s, _, client := clitest.Serve(t)
	require.NoError(t, client.Do(t.Context(), "acl", "setuser", "default", "resetchannels").Err()) // nor may it be told
	for command, code := range map[string]int{"run": exit.Lost, "lead": 5} {
		file := filepath.Join(t.TempDir(), "go on")
		p := s.Start(t, command, "--ttl", "1m", "key", "--", "sh", "-c", `echo ready; while ! [ -e "$0" ]; do sleep 0.01; done; exit 5`, file)
		require.Equal(t, "ready", p.Line())
		require.NoError(t, client.Del(t.Context(), "key").Err())
		require.NoError(t, os.WriteFile(file, nil, 0o600))
		require.Equal(t, code, p.Code(), "%s", &p.ErrOut)
		for line := range p.Lines {
			require.Fail(t, "it was started again", line)
		}
	}
}

func TestCommandContinuesWhenNobodyReadsTheLog(t *testing.T) {
	s, _, client := clitest.Serve(t)
	program, err := os.Executable()
	require.NoError(t, err)
	read, write, err := os.Pipe()
	require.NoError(t, err)
	require.NoError(t, read.Close())
	defer write.Close()
	cmd := exec.Command(program, "run", "--ttl", "3s", "key", "--", "sleep", "100")
	cmd.Env, cmd.Stderr = append(os.Environ(), s.Env()...), write
	require.NoError(t, cmd.Start())
	clitest.Eventually(t, func() bool { return !clitest.Free(t, client, "key") }, "it has the lock")
	require.NoError(t, client.Del(t.Context(), "key").Err())
	_ = cmd.Wait()
	require.Equal(t, exit.Lost, cmd.ProcessState.ExitCode(), "%v", cmd.ProcessState)
}

func TestGraceThatNoTTLAllowsGetsNoAdviceOfOne(t *testing.T) {
	t.Parallel()
	p := clitest.Nowhere(t).Start(t, "run", "--ttl", "3s", "--grace", "106751d", "key", "--", "true")
	p.Output(exit.Usage)
	require.Contains(t, p.ErrOut.String(), "use at most 1s")
	require.NotContains(t, p.ErrOut.String(), "--ttl")
}
