//go:build unix

package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// stubborn is a command that ignores SIGTERM, with a child that does so too.
const stubborn = `trap '' TERM; exec 9>"$0"; sh -c 'echo ready; while :; do sleep 0.1; done' & while :; do sleep 0.1; done`

func TestRunHoldsTheLockWhileItsCommandRuns(t *testing.T) {
	s, _, client := serve(t)
	p := s.start(t, "run", "--ttl", "3s", "key", "--", "sh", "-c", `echo $REDISLOCK_KEY; echo $REDISLOCK_TOKEN; kill -STOP $$; exit 7`)
	require.Equal(t, "key", p.line())
	token, err := strconv.ParseInt(p.line(), 10, 64)
	require.NoError(t, err)
	require.Positive(t, token)
	require.False(t, free(t, client, "key"))
	require.Empty(t, s.output(t, codeNotAcquired, "run", "--try", "key", "--", "echo", "no"))
	require.Empty(t, s.output(t, codeNotAcquired, "run", "--wait", "10ms", "key", "--", "echo", "no"))

	require.NoError(t, client.Del(t.Context(), "key").Err())
	require.Equal(t, codeLost, p.code())

	require.Equal(t, "next\n", s.output(t, 7, "run", "--try", "key", "--", "sh", "-c", "echo next; exit 7"))
	require.True(t, free(t, client, "key"))

	require.Equal(t, "once\n", s.output(t, 0, "run", "--min-hold", "1m", "job", "--", "echo", "once"))
	require.Empty(t, s.output(t, codeNotAcquired, "run", "--try", "job", "--", "echo", "once"))
}

func TestSignalsArePassedOnToTheWholeGroup(t *testing.T) {
	s, _, client := serve(t)
	for name, sig := range map[string]syscall.Signal{
		"HUP": syscall.SIGHUP, "INT": syscall.SIGINT, "QUIT": syscall.SIGQUIT, "TERM": syscall.SIGTERM, "USR1": syscall.SIGUSR1, "USR2": syscall.SIGUSR2,
	} {
		p := s.start(t, "run", "key", "--", "sh", "-c",
			`trap 'exit 3' $0; sh -c 'trap "echo child; exit" $0; echo ready; while :; do sleep 0.05; done' $0; exit 4`, name)
		require.Equal(t, "ready", p.line())
		p.signal(sig)
		require.Equal(t, "child", p.line(), name)
		require.Equal(t, 3, p.code(), name)
		require.True(t, free(t, client, "key"))
	}
	p := s.start(t, "run", "key", "--", "sh", "-c", "echo ready; exec sleep 100")
	require.Equal(t, "ready", p.line())
	p.signal(syscall.SIGTERM)
	require.Equal(t, codeSignal+int(syscall.SIGTERM), p.code())
}

func TestASignalEndsTheWait(t *testing.T) {
	s, _, client := serve(t)
	require.NoError(t, client.Set(t.Context(), "key", "another", 0).Err())
	for _, command := range []string{"run", "lead"} {
		p := s.start(t, command, "key", "--", "echo", "no")
		waits := func() bool { return client.ZCard(t.Context(), "redislock:queue:{key}").Val() == 1 }
		eventually(t, waits, "it waits")
		p.signal(syscall.SIGINT)
		require.Equal(t, codeSignal+int(syscall.SIGINT), p.code(), "%s", &p.errOut)
		require.False(t, waits())
	}
}

// inTime fails unless one of a few attempts is in time. A fault makes each of them late; a busy machine does not.
func inTime(t *testing.T, attempt func(key string) (late time.Duration)) {
	t.Helper()
	var all []time.Duration
	for i := range 5 {
		if all = append(all, attempt("key"+strconv.Itoa(i))); all[i] <= 0 {
			return
		}
	}
	t.Fatalf("late each time, by %v", all)
}

func TestALostLockEndsTheWholeGroupWithinASecond(t *testing.T) {
	s, _, client := serve(t)
	inTime(t, func(key string) time.Duration {
		path, gone := alive(t)
		p := s.start(t, "run", "--ttl", "3s", key, "--", "sh", "-c", stubborn, path)
		require.Equal(t, "ready", p.line())
		require.NoError(t, client.Set(t.Context(), key, "another", 0).Err())
		due := time.Now().Add(2 * time.Second) // the next renewal tells: a third of the TTL later, at most
		late := ends(t, gone).Sub(due)
		require.Equal(t, codeLost, p.code())
		require.Equal(t, "another", client.Get(t.Context(), key).Val())
		return late
	})
}

// Whatever has become of Redis, nobody else can have the lock before the command is gone.
func TestTheCommandIsGoneBeforeTheLeaseEndsIfRedisFreezes(t *testing.T) {
	s, server, client := serve(t)
	inTime(t, func(key string) time.Duration {
		politePath, politeGone := alive(t)
		stubbornPath, stubbornGone := alive(t)
		polite := s.start(t, "run", "--ttl", "3s", key, "--", "sh", "-c", `exec 9>"$0"; echo ready; exec sleep 100`, politePath)
		p := s.start(t, "run", "--ttl", "3s", key+"b", "--", "sh", "-c", stubborn, stubbornPath)
		require.Equal(t, "ready", polite.line())
		require.Equal(t, "ready", p.line())
		var lease time.Time // when the polite one's ends; it was just renewed, so it will not be again before the freeze
		eventually(t, func() bool {
			left := client.PTTL(t.Context(), key).Val()
			lease = time.Now().Add(left)
			return left > 2900*time.Millisecond
		}, "it is renewed")
		server.Freeze()
		defer server.Thaw()
		frozen := time.Now()
		politeEnd, stubbornEnd := ends(t, politeGone), ends(t, stubbornGone)
		require.True(t, politeEnd.After(frozen))
		require.Equal(t, codeLost, polite.code())
		require.Equal(t, codeLost, p.code())
		s.output(t, codeUnreachable, "run", "--wait", "100ms", "c", "--", "true") // not: taken
		// The stubborn one is killed as its lease ends.
		return max(politeEnd.Sub(lease)+200*time.Millisecond, stubbornEnd.Sub(frozen)-3500*time.Millisecond)
	})
}

func TestTheCommandEndsWithTheProcessThatRenewsTheLock(t *testing.T) {
	s, _, _ := serve(t)
	path, gone := alive(t)
	p := s.start(t, "run", "--ttl", "1h", "key", "--", "sh", "-c", stubborn, path)
	require.Equal(t, "ready", p.line())
	p.signal(syscall.SIGKILL)
	ends(t, gone) // long before the lease does
}

// The process may be killed as soon as the command is there. So that begins only when the guard knows of it.
// It is not parallel, since the processes of other tests would inherit the gate.
func TestTheCommandDoesNotBeginWithoutAGuard(t *testing.T) {
	program, err := os.Executable()
	require.NoError(t, err)
	for _, watched := range []bool{true, false} {
		near, far, err := newGate()
		require.NoError(t, err)
		var out bytes.Buffer
		cmd := &exec.Cmd{Path: program, Args: []string{gateName, "/bin/sh", "sh", "-c", "echo ran"}, Stdout: &out, ExtraFiles: []*os.File{far}}
		cmd.Env = append(os.Environ(), gateVariable+"=3")
		require.NoError(t, cmd.Start())
		far.Close()
		if watched {
			require.NoError(t, pass(near))
		}
		near.Close()
		require.Equal(t, watched, cmd.Wait() == nil)
		require.Equal(t, watched, out.String() == "ran\n")
	}
}

func TestScriptsThatTheKernelCannotStart(t *testing.T) {
	s, _, client := serve(t)
	for text, want := range map[string]struct {
		code int
		says string
	}{
		"exit $1\n":                 {7, ""},
		"#!/bin/sh\r\nexit $1\r\n":  {codeNotFound, "Windows line endings"},
		"#!/no/such/shell\nexit $1": {codeNotFound, "interpreter"},
	} {
		path := filepath.Join(t.TempDir(), "script")
		// Another process writes it: a descriptor of this one could be inherited, and keep the file busy.
		s.script(t, `printf %s "$1" >"$0"; chmod +x "$0"`, path, text).output(0)
		p := s.start(t, "run", "key", "--", path, "7")
		require.Equal(t, want.code, p.code(), "%q", text)
		require.Contains(t, p.errOut.String(), want.says)
		require.True(t, free(t, client, "key"))
	}
}

func TestLeftoverProcessesAreKilledBeforeRelease(t *testing.T) {
	s, _, client := serve(t)
	path, gone := alive(t)
	p := s.start(t, "run", "key", "--", "sh", "-c", `exec 9>"$0"; (trap '' TERM; echo ready; : > "$0.ready"; while :; do sleep 0.1; done) & while ! [ -e "$0.ready" ]; do sleep 0.01; done`, path)
	require.Equal(t, "ready", p.line())
	require.Equal(t, codeUnfinished, p.code())
	select {
	case <-gone:
	case <-time.After(30 * time.Second): // it never ends by itself
		require.Fail(t, "it goes on without the lock")
	}
	require.True(t, free(t, client, "key"))
}

func TestExitCodes(t *testing.T) {
	t.Parallel()
	nobody := nowhere(t)
	for name, c := range map[string]struct {
		code int
		args []string
	}{
		"unreachable":      {codeUnreachable, []string{"run", "--try", "key", "--", "true"}},
		"ls unreachable":   {codeUnreachable, []string{"ls"}},
		"doctor":           {codeUnreachable, []string{"doctor"}},
		"no command":       {codeUsage, []string{"run", "key"}},
		"no key":           {codeUsage, []string{"run", "--", "true"}},
		"unknown flag":     {codeUsage, []string{"run", "--unknown"}},
		"unknown command":  {codeUsage, []string{"unknown"}},
		"reserved key":     {codeUsage, []string{"run", "redislock:x", "--", "true"}},
		"grace":            {codeUsage, []string{"run", "--ttl", "3s", "--grace", "2s", "key", "--", "true"}},
		"try and wait":     {codeUsage, []string{"run", "--try", "--wait", "1s", "key", "--", "true"}},
		"several URLs":     {codeUsage, []string{"ls", "--url", "redis://a", "--url", "redis://b"}},
		"two topologies":   {codeUsage, []string{"ls", "--cluster", "--quorum"}},
		"a quorum of one":  {codeUsage, []string{"ls", "--quorum"}},
		"not found":        {codeNotFound, []string{"run", "key", "--", "no-such-command"}},
		"no such path":     {codeNotFound, []string{"run", "key", "--", "/no/such/command"}},
		"not a program":    {codeCannotRun, []string{"run", "key", "--", "/"}},
		"help is no error": {0, []string{"run", "--help"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := nobody.start(t, c.args...)
			p.output(c.code)
			if c.code != 0 && name != "doctor" {
				warning := ""
				if c.code == codeUnreachable { // the client's random pauses between dials may add up to the 2.5 s after which it is logged
					warning = `(time=\S+ level=WARN msg="redislock: requests are not served, [^\n]+\n)?`
				}
				require.Regexp(t, `(?s)^`+warning+`redislock: .+\n$`, p.errOut.String())
			}
		})
	}
}

func TestLeadRunsItsCommandWhileItLeads(t *testing.T) {
	s, _, client := serve(t)
	first := s.start(t, "lead", "--ttl", "3s", "--proclaim", "first:80", "key", "--", "sh", "-c", "echo $REDISLOCK_TOKEN; exec sleep 100")
	token := first.line()
	require.NotEmpty(t, token)
	eventually(t, func() bool {
		return client.HGet(t.Context(), "redislock:about:{key}", "proclaim").Val() == "first:80"
	}, "it is known")
	require.Contains(t, s.output(t, 0, "inspect", "key"), "leader first:80")

	require.NoError(t, client.Del(t.Context(), "key").Err())
	again := first.line() // the command is started anew, in another term
	require.Greater(t, again, token)

	second := s.start(t, "lead", "--ttl", "3s", "key", "--", "sh", "-c", "echo $REDISLOCK_TOKEN; exit 5")
	eventually(t, func() bool { return client.ZCard(t.Context(), "redislock:queue:{key}").Val() == 1 }, "it waits")
	first.signal(syscall.SIGTERM)
	require.Equal(t, codeSignal+int(syscall.SIGTERM), first.code())
	require.Contains(t, first.errOut.String(), `the command was terminated: "key"`)
	require.Greater(t, second.line(), again)
	require.Equal(t, 5, second.code())
	require.True(t, free(t, client, "key"))
}

// The release finds what no renewal had time for.
func TestLockLossDetectedAfterTheCommandExits(t *testing.T) {
	s, _, client := serve(t)
	require.NoError(t, client.Do(t.Context(), "acl", "setuser", "default", "resetchannels").Err()) // nor may it be told
	for command, code := range map[string]int{"run": codeLost, "lead": 5} {
		file := filepath.Join(t.TempDir(), "go on")
		p := s.start(t, command, "--ttl", "1m", "key", "--", "sh", "-c", `echo ready; while ! [ -e "$0" ]; do sleep 0.01; done; exit 5`, file)
		require.Equal(t, "ready", p.line())
		require.NoError(t, client.Del(t.Context(), "key").Err())
		require.NoError(t, os.WriteFile(file, nil, 0o600))
		require.Equal(t, code, p.code(), "%s", &p.errOut)
		for line := range p.lines {
			require.Fail(t, "it was started again", line)
		}
	}
}

func TestCommandContinuesWhenNobodyReadsTheLog(t *testing.T) {
	s, _, client := serve(t)
	program, err := os.Executable()
	require.NoError(t, err)
	read, write, err := os.Pipe()
	require.NoError(t, err)
	require.NoError(t, read.Close())
	defer write.Close()
	cmd := exec.Command(program, "run", "--ttl", "3s", "key", "--", "sleep", "100")
	cmd.Env, cmd.Stderr = append(os.Environ(), s.env()...), write
	require.NoError(t, cmd.Start())
	eventually(t, func() bool { return !free(t, client, "key") }, "it has the lock")
	require.NoError(t, client.Del(t.Context(), "key").Err())
	_ = cmd.Wait()
	require.Equal(t, codeLost, cmd.ProcessState.ExitCode(), "%v", cmd.ProcessState)
}
