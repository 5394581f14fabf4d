//go:build unix

package supervise

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

// The containers of a pod share a host name, and may give redislock the same process ID.
func TestHolderWithThePIDOfAnOuterRunIsWaitedFor(t *testing.T) {
	host, err := os.Hostname()
	require.NoError(t, err)
	t.Setenv(RunsVariable, "7-OUTERMOST 1-OUTER")
	for run, want := range map[string]bool{"1-OUTER": true, "1-NEIGHBOR": false} {
		require.Equal(t, want, IsOuter(redislock.Party{Host: host, PID: 1, Note: map[string]string{"by": "redislock run", "run": run}}), run)
	}
	require.False(t, IsOuter(redislock.Party{Host: host, PID: 1}), "it is a service")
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

func TestSignalsArePassedOnToTheWholeGroup(t *testing.T) {
	s, _, client := clitest.Serve(t)
	for name, sig := range map[string]syscall.Signal{
		"HUP": syscall.SIGHUP, "INT": syscall.SIGINT, "QUIT": syscall.SIGQUIT, "TERM": syscall.SIGTERM, "USR1": syscall.SIGUSR1, "USR2": syscall.SIGUSR2,
	} {
		p := s.Start(t, "run", "key", "--", "sh", "-c",
			`trap 'exit 3' $0; sh -c 'trap "echo child; exit" $0; echo ready; while :; do sleep 0.05; done' $0; exit 4`, name)
		require.Equal(t, "ready", p.Line())
		p.Signal(sig)
		require.Equal(t, "child", p.Line(), name)
		require.Equal(t, 3, p.Code(), name)
		require.True(t, clitest.Free(t, client, "key"))
	}
	p := s.Start(t, "run", "key", "--", "sh", "-c", "echo ready; exec sleep 100")
	require.Equal(t, "ready", p.Line())
	p.Signal(syscall.SIGTERM)
	require.Equal(t, exit.Signal+int(syscall.SIGTERM), p.Code())
}

func TestALostLockEndsTheWholeGroupWithinASecond(t *testing.T) {
	s, _, client := clitest.Serve(t)
	inTime(t, func(key string) time.Duration {
		path, gone := clitest.Alive(t)
		p := s.Start(t, "run", "--ttl", "3s", key, "--", "sh", "-c", clitest.Stubborn, path)
		require.Equal(t, "ready", p.Line())
		require.NoError(t, client.Set(t.Context(), key, "another", 0).Err())
		due := time.Now().Add(2 * time.Second) // the next renewal tells: a third of the TTL later, at most
		late := clitest.Ends(t, gone).Sub(due)
		require.Equal(t, exit.Lost, p.Code())
		require.Equal(t, "another", client.Get(t.Context(), key).Val())
		return late
	})
}

// Whatever has become of Redis, nobody else can have the lock before the command is gone.
func TestTheCommandIsGoneBeforeTheLeaseEndsIfRedisFreezes(t *testing.T) {
	s, server, client := clitest.Serve(t)
	inTime(t, func(key string) time.Duration {
		politePath, politeGone := clitest.Alive(t)
		stubbornPath, stubbornGone := clitest.Alive(t)
		polite := s.Start(t, "run", "--ttl", "3s", key, "--", "sh", "-c", `exec 9>"$0"; echo ready; exec sleep 100`, politePath)
		p := s.Start(t, "run", "--ttl", "3s", key+"b", "--", "sh", "-c", clitest.Stubborn, stubbornPath)
		require.Equal(t, "ready", polite.Line())
		require.Equal(t, "ready", p.Line())
		var lease time.Time // when the polite one's ends; it was just renewed, so it will not be again before the freeze
		clitest.Eventually(t, func() bool {
			left := client.PTTL(t.Context(), key).Val()
			lease = time.Now().Add(left)
			return left > 2900*time.Millisecond
		}, "it is renewed")
		server.Freeze()
		defer server.Thaw()
		frozen := time.Now()
		politeEnd, stubbornEnd := clitest.Ends(t, politeGone), clitest.Ends(t, stubbornGone)
		require.True(t, politeEnd.After(frozen))
		require.Equal(t, exit.Lost, polite.Code())
		require.Equal(t, exit.Lost, p.Code())
		s.Output(t, exit.Unreachable, "run", "--wait", "100ms", "c", "--", "true") // not: taken
		// The stubborn one is killed as its lease ends.
		return max(politeEnd.Sub(lease)+200*time.Millisecond, stubbornEnd.Sub(frozen)-3500*time.Millisecond)
	})
}

func TestTheCommandEndsWithTheProcessThatRenewsTheLock(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	path, gone := clitest.Alive(t)
	p := s.Start(t, "run", "--ttl", "1h", "key", "--", "sh", "-c", clitest.Stubborn, path)
	require.Equal(t, "ready", p.Line())
	p.Signal(syscall.SIGKILL)
	clitest.Ends(t, gone) // long before the lease does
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
	s, _, client := clitest.Serve(t)
	for text, want := range map[string]struct {
		code int
		says string
	}{
		"exit $1\n":                 {7, ""},
		"#!/bin/sh\r\nexit $1\r\n":  {exit.NotFound, "Windows line endings"},
		"#!/no/such/shell\nexit $1": {exit.NotFound, "interpreter"},
	} {
		path := filepath.Join(t.TempDir(), "script")
		// Another process writes it: a descriptor of this one could be inherited, and keep the file busy.
		s.Script(t, `printf %s "$1" >"$0"; chmod +x "$0"`, path, text).Output(0)
		p := s.Start(t, "run", "key", "--", path, "7")
		require.Equal(t, want.code, p.Code(), "%q", text)
		require.Contains(t, p.ErrOut.String(), want.says)
		require.True(t, clitest.Free(t, client, "key"))
	}
}

func TestLeftoverProcessesAreKilledBeforeRelease(t *testing.T) {
	s, _, client := clitest.Serve(t)
	path, gone := clitest.Alive(t)
	p := s.Start(t, "run", "key", "--", "sh", "-c", `exec 9>"$0"; (trap '' TERM; echo ready; : > "$0.ready"; while :; do sleep 0.1; done) & while ! [ -e "$0.ready" ]; do sleep 0.01; done`, path)
	require.Equal(t, "ready", p.Line())
	require.Equal(t, exit.Unfinished, p.Code())
	select {
	case <-gone:
	case <-time.After(30 * time.Second): // it never ends by itself
		require.Fail(t, "it goes on without the lock")
	}
	require.True(t, clitest.Free(t, client, "key"))
}

func TestTheCommandInheritsAllDescriptorsAndNoOthers(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	const report = `for n in 3 4 5 6 7 8 9; do if (: >&$n) 2>/dev/null; then echo $n >&$n; fi; done`
	require.Equal(t, "3\n4\n9\n", s.Script(t, `$REDISLOCK run key -- sh -c "$0" 3>&1 4>&1 9>&1`, report).Output(0))
	require.Equal(t, "ours\n", s.Script(t, `LISTEN_PID=$$ exec $REDISLOCK run key -- sh -c '[ $LISTEN_PID = $$ ] && echo ours$REDISLOCK_GATE'`).Output(0))
}

func TestASignalReachesACommandThatIsStopped(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	p := s.Start(t, "run", "key", "--", "sh", "-c", `trap 'exit 3' TERM; (kill -STOP $$; echo stopped) & while :; do sleep 0.05; done`)
	require.Equal(t, "stopped", p.Line())
	p.Signal(syscall.SIGTERM)
	require.Equal(t, 3, p.Code())
}

func TestACommandIsNotTakenFromARelativeOrMissingPATH(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	dir := t.TempDir()
	require.NoError(t, os.Symlink(Shell, filepath.Join(dir, "sh")))
	for setup, code := range map[string]int{`export PATH="$0"`: 0, "export PATH=.": exit.CannotRun, "unset PATH": exit.NotFound} {
		s.Script(t, `cd "$0"; `+setup+`; exec $REDISLOCK run key -- sh -c :`, dir).Output(code)
	}
}
