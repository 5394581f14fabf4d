//go:build unix

package supervise

import (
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
	"github.com/redislock/redislock/cmd/redislock/internal/terminal"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

// leaving returns a script that exits with 0, and leaves behind a process that runs setup, says "left" once the script
// is gone, and then runs work.
func leaving(setup, work string) string {
	return `(` + setup + `; while kill -0 $$ 2>/dev/null; do sleep 0.01; done; echo left; ` + work + `) &`
}

// untilFile is work that ends when the file in $0 exists, or after a minute.
const untilFile = `i=0; until [ -e "$0" ] || [ $i = 1200 ]; do sleep 0.05; i=$((i+1)); done`

// unending is a step that does not end by itself. A sleep alone would be none.
const unending = `(sleep 100; :)`

// patiently starts a subcommand whose grace period and wait for leftovers outlast the test.
func patiently(t *testing.T, s clitest.Site, command, key, script string, args ...string) *clitest.Process {
	t.Helper()
	return s.Start(t, append([]string{command, "-q", "--ttl", "3h", "--grace", "1h", "--leftover-wait", "1h", key, "--", "sh", "-c", script}, args...)...)
}

func TestLeftoversFinishUnderTheLock(t *testing.T) {
	s, _, client := clitest.Serve(t)
	for _, command := range []string{"run", "try", "lead"} {
		file := filepath.Join(t.TempDir(), "go on")
		p := patiently(t, s, command, "key", leaving(":", untilFile+"; echo finished"), file)
		require.Equal(t, "left", p.Line())
		p.Signal(syscall.SIGUSR1) // is for the command, and would kill them
		s.Output(t, exit.NotAcquired, "try", "key", "true")
		require.NoError(t, os.WriteFile(file, nil, 0o600))
		require.Equal(t, "finished\n", p.Output(0), command)
		require.Empty(t, p.ErrOut.String())
		require.True(t, clitest.Free(t, client, "key"))
	}
}

// The reader needs longer than the default grace period, and in the last case as long as the TTL. It starts a process
// within the default wait for leftovers, so the test runs alone: its neighbours start dozens.
func TestTheReaderOfAProcessSubstitutionGetsAllOutput(t *testing.T) {
	s := clitest.Site("redis://" + redistest.Start(t).Addr)
	const dump = `exec bash -c 'seq 100 > >(sleep "$0"; tail -n 1; $REDISLOCK try -q "$REDISLOCK_KEY" true; echo $?)' "$0"`
	for _, p := range []*clitest.Process{
		s.Start(t, "run", "a", "--", "sh", "-c", dump, "1"),
		s.Start(t, "lead", "b", "--", "sh", "-c", dump, "1"),
		s.Start(t, "run", "--ttl", "4s", "c", "--", "sh", "-c", dump, "4"),
	} {
		require.Equal(t, "100\n75\n", p.Output(0))
		require.Empty(t, p.ErrOut.String())
	}
}

func TestAStepThatIsTerminatedFailsTheJob(t *testing.T) {
	s, _, client := clitest.Serve(t)
	lines := map[string]string{
		"run": "10s", "try -E 0": "10s", "lead": "10s", "run --min-hold 1ms": "10s", "--json run": "10s",
		"run --leftover-wait 0": "250ms", "lead --leftover-wait 50ms": "250ms", "run --leftover-wait 300ms": "300ms",
		"run --grace 0": "10s", "run --ttl 1m --grace 20s": "10s",
	}
	started := make(map[string]*clitest.Process)
	for line := range lines {
		started[line] = s.Script(t, "exec $REDISLOCK -q "+line+` "key $0" -c '`+unending+` &'`, "for "+line)
	}
	for line, p := range started {
		p.Output(exit.Unfinished)
		require.Contains(t, p.ErrOut.String(), errLeftovers.Error()+". Still running after "+lines[line], line)
		require.Contains(t, p.ErrOut.String(), "--leftover-wait")
		require.True(t, clitest.Free(t, client, "key for "+line))
	}
}

func TestNoLongWaitAndNoWarningWithoutLeftovers(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for script, code := range map[string]int{"true": 0, "sleep 0.1 & wait": 0, "sleep 100 & kill $!": 0, "exit 3": 3} {
		p := patiently(t, s, "run", "key", script)
		p.Output(code)
		require.Empty(t, p.ErrOut.String(), script)
	}
}

func TestTheLeftoversOfAFailureAreTerminatedSoonAndNamed(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	p := patiently(t, s, "run", "key", unending+" & exit 3")
	p.Output(3)
	require.Regexp(t, `^redislock: .* terminated: .*(\(pid \d+\)|process group \d+)\n$`, p.ErrOut.String())
}

// The logger needs 50 ms after the command's end. A busy machine may stretch that, so it has several tries.
func TestAFailedCommandKeepsItsLogAndItsExitCode(t *testing.T) {
	s, _, client := clitest.Serve(t)
	const job = `exec > >(text=$(cat); sleep 0.05; echo "logged $text"); echo why; `
	for end, code := range map[string]int{"exit 3": 3, "kill -KILL $$": exit.Signal + int(syscall.SIGKILL)} {
		for _, command := range []string{"run", "lead"} {
			var log string
			for try := 0; try < 10 && log == ""; try++ {
				log = s.Output(t, code, command, "--grace", "0", "key", "--", "bash", "-c", job+end)
			}
			require.Equal(t, "logged why\n", log, "%s: %s", command, end)
			require.True(t, clitest.Free(t, client, "key"))
		}
	}
}

func TestASignalEndsTheWaitForLeftovers(t *testing.T) {
	s, _, client := clitest.Serve(t)
	for _, command := range []string{"run", "lead"} {
		for _, sig := range ending {
			p := patiently(t, s, command, "key", leaving(`trap 'echo terminated; exit' TERM`, untilFile), filepath.Join(t.TempDir(), "never"))
			require.Equal(t, "left", p.Line())
			p.Signal(sig)
			require.Equal(t, "terminated\n", p.Output(exit.Signal+int(sig)), "%s, %v", command, sig)
			require.Contains(t, p.ErrOut.String(), errLeftovers.Error())
			require.True(t, clitest.Free(t, client, "key"))
		}
	}
}

// The leftover begins after the signal, so only redislock can end it.
func TestACommandThatWasAskedToEndIsNotWaitedForLonger(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		p := patiently(t, s, "run", "key", `trap 'trap - TERM; (: >"$0"; sleep 100; :) & `+untilFile+`; exit 0' INT TERM
			echo ready; while :; do sleep 0.05; done`, filepath.Join(t.TempDir(), "begun"))
		require.Equal(t, "ready", p.Line())
		p.Signal(sig)
		p.Output(exit.Signal + int(sig))
		require.Contains(t, p.ErrOut.String(), errLeftovers.Error(), sig)
	}
}

// systemd counts the end by SIGTERM as a clean stop. A reload does not ask the job to end.
func TestAStepThatOutlastsASignalledDaemonDoesNotFailItsStop(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for sig, want := range map[syscall.Signal]string{syscall.SIGTERM: "signal: terminated", syscall.SIGHUP: "exit status 70"} {
		p := s.Start(t, "lead", "--single-child", "--grace", "50ms", "--leftover-wait", "50ms", "key", "-c",
			`trap 'exit 0' HUP TERM; `+unending+` & echo ready; wait`)
		require.Equal(t, "ready", p.Line())
		p.Signal(sig)
		p.Code()
		require.Equal(t, want, p.Cmd.ProcessState.String())
	}
}

// The step would finish within the 10 s that it gets without a signal.
func TestAfterAStopSignalAStepGetsOnlyTheGracePeriod(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	p := s.Start(t, "lead", "--single-child", "key", "-c", `trap 'exit 0' TERM; `+leaving(":", "sleep 9; echo finished")+` echo ready; wait`)
	require.Equal(t, "ready", p.Line())
	p.Signal(syscall.SIGTERM)
	require.NotContains(t, p.Output(exit.Signal+int(syscall.SIGTERM)), "finished")
}

// The helper has had the signal, and outlasts the command by 50 ms. A busy machine may stretch that, so it has several tries.
func TestAnOrderlyStopKeepsTheCommandsExitCode(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	const helper = `trap 'while kill -0 $$; do sleep 0.01; done; sleep 0.05; echo finished; exit' TERM; echo ready; while :; do sleep 0.05; done`
	var p *clitest.Process
	for range 10 {
		p = s.Start(t, "run", "key", "-c", `trap 'exit 0' TERM; (`+helper+`) 2>/dev/null & wait`)
		require.Equal(t, "ready", p.Line())
		if p.Signal(syscall.SIGTERM); p.Code() == 0 {
			break
		}
	}
	require.Equal(t, "finished\n", p.Output(0))
	require.Empty(t, p.ErrOut.String())
}

// If the second signal killed the step, that would seem to have finished its work.
func TestASecondSignalEndsTheWaitAndIsNotForwarded(t *testing.T) {
	cmd := exec.Command("true")
	require.NoError(t, cmd.Run())
	step := exec.Command("sleep", "100")
	step.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	require.NoError(t, step.Start())
	g := &group{id: step.Process.Pid, cmd: cmd, exited: make(chan struct{})}
	close(g.exited)
	g.terminated.Store(true)
	g.forward(syscall.SIGTERM)
	require.NoError(t, step.Process.Kill())
	require.EqualError(t, step.Wait(), "signal: killed")
	require.True(t, g.interrupted.Load())
}

func TestALossEndsTheWaitForLeftovers(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for _, command := range []string{"run", "lead"} {
		p := patiently(t, s, command, command, leaving(":", unending))
		require.Equal(t, "left", p.Line())
		s.Output(t, 0, "break", "--yes", command)
		require.Empty(t, p.Output(exit.Lost), "the command is not started again")
		require.Contains(t, p.ErrOut.String(), errLeftovers.Error())
	}
}

// unlisted imitates a system that lists no processes.
type unlisted struct{ family }

func (unlisted) list() []descendant { return nil }

func TestTheWaitForLeftoversLeavesTimeToKillThemUnderTheLock(t *testing.T) {
	_, _, client := clitest.Serve(t)
	m, err := redislock.NewLockManager(client)
	require.NoError(t, err)
	defer m.Close()
	lock, err := m.Acquire(t.Context(), "key", 80*time.Minute) // what an outage has left of the TTL
	require.NoError(t, err)
	j := &Job{TTL: 3 * time.Hour, Grace: time.Hour, Finish: time.Hour}
	result := make(chan bool, 1)
	go func() {
		lost, cutShort := j.awaitLeftovers(lock, &group{id: syscall.Getpgrp(), family: unlisted{}, deadline: lock.ValidUntil()}) // never gone
		result <- cutShort.Code == exit.Lost && !lost
	}()
	clitest.Eventually(t, func() bool { return len(result) > 0 }, "the wait ends")
	require.True(t, <-result, "it was cut short while the lock was held")
}

func TestLeftoversEndWithASuspendedOrKilledRedislock(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for _, sig := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
		path, gone := clitest.Alive(t)
		p := s.Start(t, "run", "--ttl", "6s", "--grace", "2s", strconv.Itoa(int(sig)), "--", "sh", "-c",
			leaving(`trap '' TERM; exec 9>"$0"`, "kill -"+strconv.Itoa(int(sig))+" $PPID; exec sleep 100"), path)
		clitest.Ends(t, gone)
		if sig == syscall.SIGSTOP {
			p.Signal(syscall.SIGCONT)
			require.Equal(t, exit.Lost, p.Code())
		}
	}
}

// The command succeeds, and the guard kills its step, while redislock is suspended.
func TestAStepThatTheGuardHasKilledIsNoSuccess(t *testing.T) {
	_, _, client := clitest.Serve(t)
	m, err := redislock.NewLockManager(client)
	require.NoError(t, err)
	defer m.Close()
	lock, err := m.Acquire(t.Context(), "key", time.Hour) // renewed just before, which the guard was not told
	require.NoError(t, err)
	cmd := exec.Command("true")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	require.NoError(t, cmd.Run())
	g := &group{id: cmd.Process.Pid, family: unlisted{}, exited: make(chan struct{}), deadline: time.Now()}
	close(g.exited)
	_, cutShort := new(Job).awaitLeftovers(lock, g)
	require.Equal(t, &exit.Error{Code: exit.Lost, Err: errUnwatched}, cutShort)
}

func TestTheWaitForLeftoversOnATerminal(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	const run = `trap : INT; $REDISLOCK run --leftover-wait 1h key -c "$1"; echo "code $?"; read a; echo "got $a"`
	for script, interrupt := range map[string]bool{"echo left": false, leaving(":", "sleep 0.1"): false, leaving(":", unending): true} {
		term := clitest.OpenShell(t, s, "sh", "-c", run, "sh", script)
		term.Says("left")
		if interrupt {
			clitest.Eventually(t, func() bool { return terminal.Foreground(term.PTY) == term.Cmd.Process.Pid }, "it takes the terminal back")
			term.Types("\x03")
			term.Says(errLeftovers.Error())
			term.Says("code 130")
		} else {
			term.Says("code 0")
		}
		term.Types("one\n")
		term.Says("got one")
	}
}

func TestATerminalIsToldWhyTheLockIsKept(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	term := clitest.OpenShell(t, s, "sh", "-c", `exec $REDISLOCK run --leftover-wait 1h key -c "$0"`, unending+" &")
	term.Says("keeping the lock up to 1h0m0s for what it has left running: ")
	term.Types("\x03")
	require.NotContains(t, term.Rest(), "keeping the lock", "it is said once")
}

func TestCtrlCInTheWaitForLeftoversStopsTheCallingScript(t *testing.T) {
	s, _, client := clitest.Serve(t)
	for _, command := range []string{"run", "lead", "run --single-child"} {
		script := "$REDISLOCK " + command + ` --leftover-wait 1h key -c "$0"; echo next step`
		term := clitest.OpenShell(t, s, "bash", "-c", script, leaving(":", unending))
		term.Says("left")
		clitest.Eventually(t, func() bool { return terminal.Foreground(term.PTY) == term.Cmd.Process.Pid }, "it takes the terminal back")
		term.Types("\x03")
		require.NotContains(t, term.Rest(), "next step", command)
		require.True(t, clitest.Free(t, client, "key"))
	}
}
