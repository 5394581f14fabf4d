package supervise

import (
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

// untilTheTestEnds returns the ID of a process that lasts as long as the test, for daemons to watch.
func untilTheTestEnds(t *testing.T) int {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sleep", "600")
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return cmd.Process.Pid
}

// startsDaemon returns the start of a script, which prints the ID of a daemon once that has detached itself.
func startsDaemon(t *testing.T) string {
	t.Helper()
	return `setsid tail -f -s 0.1 --pid=` + strconv.Itoa(untilTheTestEnds(t)) + ` /dev/null </dev/null >/dev/null 2>&1 &
		until [ "$(cat /proc/$!/comm)" = tail ]; do sleep 0.01; done; echo $!; `
}

// isDoomed reports whether a process has ended, or has a SIGKILL pending, which the kernel acts on only later.
func isDoomed(t *testing.T, id string) bool {
	t.Helper()
	number, err := strconv.Atoi(id)
	require.NoError(t, err)
	// A process that is being killed ignores SIGSTOP.
	_ = kill(number, syscall.SIGSTOP)
	defer func() { _ = kill(number, syscall.SIGCONT) }()
	var doomed bool
	clitest.Eventually(t, func() bool {
		status, _ := exec.Command("cat", "/proc/"+id+"/status").Output()
		doomed = len(status) == 0 || strings.Contains(string(status), "(zombie)")
		return doomed || strings.Contains(string(status), "(stopped)")
	}, "it stops or ends")
	return doomed
}

// requireSpared and requireTerminated check what has become of a process, and what the ended redislock has said of it.
func requireSpared(t *testing.T, p *clitest.Process, id string) {
	t.Helper()
	id = strings.TrimSpace(id)
	require.False(t, isDoomed(t, id), "it was killed: %s", &p.ErrOut)
	require.Regexp(t, `left running .*without the lock: .*\(pid `+id+`\)`, p.ErrOut.String())
}

func requireTerminated(t *testing.T, p *clitest.Process, id string) {
	t.Helper()
	id = strings.TrimSpace(id)
	require.True(t, isDoomed(t, id), "it runs on: %s", &p.ErrOut)
	require.Regexp(t, `terminated.*\(pid `+id+`\)`, p.ErrOut.String())
}

func TestADaemonOutlivesOnlyASuccessOfRun(t *testing.T) {
	const stays = "echo ready; sleep 100 & wait"
	for name, c := range map[string]struct {
		command, script string
		signal          syscall.Signal
		broken, spared  bool
		code            int
	}{
		"run":                  {command: "run", spared: true},
		"try":                  {command: "try", spared: true},
		"lead":                 {command: "lead"},
		"a failure":            {command: "run", script: "exit 3", code: 3},
		"beside a step":        {command: "run", script: unending + " &", code: exit.Unfinished},
		"a signal":             {command: "run", script: stays, signal: syscall.SIGTERM, code: exit.Signal + int(syscall.SIGTERM)},
		"a success at a stop":  {command: "run", script: "trap 'exit 0' TERM; echo ready; while :; do sleep 0.05; done", signal: syscall.SIGTERM},
		"the loss of the lock": {command: "run", script: stays, broken: true, code: exit.Lost},
	} {
		t.Run(name, func(t *testing.T) {
			s, _, client := clitest.Serve(t)
			p := s.Start(t, c.command, "-q", "--leftover-wait", "0", "key", "-c", startsDaemon(t)+c.script)
			daemon := p.Line()
			if c.signal != 0 {
				require.Equal(t, "ready", p.Line())
				p.Signal(c.signal)
			}
			if c.broken {
				s.Output(t, 0, "break", "--yes", "key")
			}
			p.Output(c.code)
			if c.spared {
				requireSpared(t, p, daemon)
			} else {
				requireTerminated(t, p, daemon)
			}
			require.NotContains(t, p.ErrOut.String(), "/dev/null", "an argument")
			require.True(t, clitest.Free(t, client, "key"))
		})
	}
}

func TestADaemonEndsWithARedislockThatIsKilledWhileItWaits(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	path, gone := clitest.Alive(t)
	p := patiently(t, s, "run", "key", leaving(":", `exec setsid sh -c 'exec 9>"$0"; echo detached; sleep 100; :' "$0"`), path)
	require.Equal(t, []string{"left", "detached"}, []string{p.Line(), p.Line()})
	p.Signal(syscall.SIGKILL)
	clitest.Ends(t, gone)
}

// The sleep ignores SIGTERM, and keeps the reader's input open. A busy machine may delay the reader, so it has several tries.
func TestALoneSleepIsEndedSoThatItsReaderFinishes(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	const job = `exec 3> >(cat >"$0.part"; mv "$0.part" "$0"); trap '' TERM; sleep 100 >&3 &
		until [ "$(cat /proc/$!/comm)" = sleep ]; do sleep 0.01; done; echo $!`
	file := filepath.Join(t.TempDir(), "log")
	var p *clitest.Process
	for range 5 {
		if p = s.Start(t, "run", "--leftover-wait", "0", "key", "--", "bash", "-c", job, file); p.Code() == 0 {
			break
		}
	}
	requireTerminated(t, p, p.Output(0))
	require.FileExists(t, file)
}

func TestProcess1TerminatesADaemonAndSaysSo(t *testing.T) {
	if out, err := exec.Command("sh", "-c", container+"true").CombinedOutput(); err != nil {
		t.Skipf("no PID namespace can be made here: %v: %s", err, out)
	}
	s, _, _ := clitest.Serve(t)
	p := s.Script(t, "exec "+container+`$REDISLOCK run --leftover-wait 0 key -- sh -c "$0" "$1"`, leavesDaemon, filepath.Join(t.TempDir(), "pid"))
	p.Output(0)
	require.Regexp(t, `terminated.*\(pid \d+\)`, p.ErrOut.String())
}

// The search has seen only the zombie of a step, which had started another just before it exited.
func TestAProcessThatTheSearchHasMissedIsAStep(t *testing.T) {
	t.Parallel()
	g := &group{id: syscall.Getpgrp()}
	g.family = listed{all: []descendant{{id: g.id + 1, group: g.id, orphan: true, zombie: true}}}
	_, left := g.leftovers()
	require.True(t, hasStep(left))
}

// listed imitates a search that always finds the same.
type listed struct {
	family
	all []descendant
}

func (l listed) list() []descendant { return l.all }
