package supervise

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

// step is a process that only SIGKILL ends. It has the path in $0 open, and ends by itself after a minute.
const step = `trap '' TERM HUP; exec 9>"$0"; echo ready; exec sleep 60`

// escapes lists ways to start the step, which is in $1, outside the command's process group.
var escapes = map[string]string{
	"timeout":        `timeout 60 sh -c "$1" "$0"; :`,
	"job control":    `bash -c 'set -m; sh -c "$1" "$0" & wait' "$0" "$1"; :`,
	"daemon":         `(setsid sh -c "$1" "$0" &); sleep 60`,
	"no environment": `(env -i setsid sh -c "$1" "$0" &); sleep 60`,
}

func guardOf(t *testing.T, p *clitest.Process) int {
	t.Helper()
	for _, id := range procIDs() {
		name, _ := os.ReadFile("/proc/" + strconv.Itoa(id) + "/cmdline")
		if child, _ := readProc(id); child.parent == p.Cmd.Process.Pid && strings.HasPrefix(string(name), guardName) {
			return id
		}
	}
	require.FailNow(t, "it has no guard")
	return 0
}

// awaitTripwires waits until redislock has one for each process group of its command.
func awaitTripwires(t *testing.T, p *clitest.Process) {
	t.Helper()
	self, guard := p.Cmd.Process.Pid, guardOf(t, p)
	clitest.Eventually(t, func() bool {
		groups := make(map[int]bool)
		for _, member := range families(procIDs(), func(c proc) bool { return c.parent == self && c.id != guard }) {
			groups[member.group] = true
		}
		ends := 0
		files, _ := filepath.Glob("/proc/" + strconv.Itoa(self) + "/fdinfo/*")
		for _, file := range files {
			text, _ := os.ReadFile(file)
			_, rest, _ := strings.Cut(string(text), "flags:\t")
			octal, _, _ := strings.Cut(rest, "\n")
			if flags, _ := strconv.ParseInt(octal, 8, 64); flags&syscall.O_ASYNC != 0 {
				ends++
			}
		}
		return ends == 2*len(groups)
	}, "it has seen all groups")
}

func TestThePauseBetweenPatrols(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, row := range map[string]struct {
		age, calm          time.Duration
		members, strangers int
		want               time.Duration
	}{
		"a new command":                   {members: 1, want: 2 * ms},
		"a new command with many workers": {age: 100 * ms, members: 100, want: 2 * ms},
		"a young command's new group":     {age: time.Second, members: 100, want: 10 * ms},
		"an old script's new group":       {age: time.Hour, members: 3, want: 23 * ms},
		"an old daemon's new group":       {age: time.Hour, members: 50, want: 70 * ms},
		"a large daemon's new group":      {age: time.Hour, members: 100, want: 100 * ms},
		"a script that has been calm":     {age: time.Hour, calm: 5 * time.Second, members: 3, want: 50 * ms},
		"a crowded machine":               {members: 1, strangers: 2000, want: 40 * ms},
		"never longer than promised":      {age: time.Hour, calm: time.Hour, members: 1e4, strangers: 1e5, want: 100 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			require.Equal(t, row.want, patrolPause(row.age, row.calm, row.members, row.strangers))
		})
	}
}

func TestNoDescendantOutlivesTheLock(t *testing.T) {
	s, _, client := clitest.Serve(t)
	for escape, script := range escapes {
		for _, how := range []string{"lost", "terminated", "killed", "killed with its guard"} {
			t.Run(escape+"/"+how, func(t *testing.T) {
				path, gone := clitest.Alive(t)
				p := s.Start(t, "run", "--ttl", "6s", "--grace", "50ms", t.Name(), "--", "sh", "-c", script, path, step)
				require.Equal(t, "ready", p.Line())
				switch how {
				case "lost":
					s.Output(t, 0, "break", "--yes", t.Name())
					require.Equal(t, exit.Lost, p.Code())
				case "terminated":
					p.Signal(syscall.SIGTERM)
					require.Equal(t, exit.Signal+int(syscall.SIGTERM), p.Code())
					require.True(t, clitest.Free(t, client, t.Name()))
				case "killed":
					if escape == "no environment" { // by which the guard would know it
						awaitTripwires(t, p)
					}
					p.Signal(syscall.SIGKILL)
				default:
					awaitTripwires(t, p)
					require.NoError(t, syscall.Kill(guardOf(t, p), syscall.SIGKILL))
					p.Signal(syscall.SIGKILL)
				}
				clitest.Ends(t, gone)
			})
		}
	}
}

func TestADaemonThatIsLeftBehindGetsSIGTERMBeforeTheRelease(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	file := filepath.Join(t.TempDir(), "ready")
	out := s.Output(t, 3, "run", "--ttl", "1m", "--grace", "20s", "key", "--", "sh", "-c", `(setsid sh -c "$1" "$0" &); until [ -e "$0" ]; do sleep 0.01; done; exit 3`,
		file, `trap '$REDISLOCK inspect key; exit' TERM; : >"$0"; for i in $(seq 600); do sleep 0.1; done`)
	require.Contains(t, out, "key: held")
}

func TestGuardKillsTheCommandWhenRedislockIsSuspended(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	path, gone := clitest.Alive(t)
	const knownByItsParent = `env -i setsid sh -c "$1" "$0" & `
	p := s.Start(t, "run", "--ttl", "3s", "key", "--", "sh", "-c", knownByItsParent+escapes["daemon"], path, step)
	require.Equal(t, []string{"ready", "ready"}, []string{p.Line(), p.Line()})
	p.Signal(syscall.SIGSTOP)
	clitest.Ends(t, gone)
	p.Signal(syscall.SIGCONT)
	require.Equal(t, exit.Lost, p.Code())
}

// The time until SIGKILL must not depend on how many processes the machine has.
func TestALivingCommandIsFoundWithoutReadingAboutStrangers(t *testing.T) {
	if _, err := os.Stat("/proc/thread-self/children"); err != nil {
		t.Skip("the kernel does not list children")
	}
	s, _, _ := clitest.Serve(t)
	p := s.Start(t, "run", "key", "--", "sh", "-c", `(setsid sh -c "$0" &); setsid sh -c "$0" & eval "$0"`, "echo $$; exec sleep 60")
	want := []string{p.Line(), p.Line(), p.Line()}
	reaper, guard := p.Cmd.Process.Pid, guardOf(t, p)
	search := func(below int) (found []string, read int) {
		for _, member := range findFamilies(below, func(c proc) bool { read++; return c.parent == reaper && c.id != guard }) {
			found = append(found, strconv.Itoa(member.id))
		}
		return found, read
	}
	found, read := search(reaper)
	require.ElementsMatch(t, want, found)
	require.Equal(t, len(want)+1, read, "these and the guard")
	found, _ = search(guard)
	require.ElementsMatch(t, want, found, "they are found elsewhere too")
}

// slowSearch imitates a search of /proc that lasts until over is closed.
type slowSearch struct {
	*descendants
	over <-chan struct{}
}

func (s slowSearch) list() []descendant { <-s.over; return nil }
func (s slowSearch) close()             {} // it has no patrol

func TestTheKillDoesNotWaitForASearch(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{"the command runs": "exec sleep 600", "the command has exited": "exit"} {
		t.Run(name, func(t *testing.T) {
			start := func(script string) *group {
				cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
				cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
				require.NoError(t, cmd.Start())
				g := &group{id: cmd.Process.Pid, cmd: cmd, exited: make(chan struct{})}
				go func() { _ = cmd.Wait(); close(g.exited) }()
				return g
			}
			command, apart := start(script), start("exec sleep 600")
			if script == "exit" {
				<-command.exited
			}
			known := &descendants{wires: make(map[int]*tripwire)}
			require.True(t, known.wire(apart.id))
			command.family = slowSearch{known, t.Context().Done()}

			ended := make(chan error)
			go func() { ended <- command.end(10 * time.Millisecond) }()
			t.Cleanup(func() { require.NoError(t, <-ended) })
			clitest.Eventually(t, func() bool { return command.hasExited() && apart.hasExited() }, "both groups are killed")
		})
	}
}

func TestChildrenOfTheCallingShellAreLeftAlone(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	file := filepath.Join(t.TempDir(), "over")
	p := s.Script(t, `(for i in $(seq 3000); do [ -e "$0" ] && break; sleep 0.01; done; echo survived) 2>/dev/null & exec $REDISLOCK run key -- true`, file)
	require.Equal(t, 0, p.Code())
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	require.Equal(t, "survived", p.Line())
}

func TestOrphansAreReapedWhileTheCommandRuns(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	p := s.Start(t, "run", "key", "--", "sh", "-c", `(setsid sh -c 'echo $$' &); exec sleep 60`)
	orphan, err := strconv.Atoi(p.Line())
	require.NoError(t, err)
	clitest.Eventually(t, func() bool { _, there := readProc(orphan); return !there }, "it is reaped")
}

func TestTheGuardIsNotNamedLikeTheProgram(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	p := s.Start(t, "run", "key", "--", "sh", "-c", "echo ready; exec sleep 60")
	p.Line()
	file := "/proc/" + strconv.Itoa(guardOf(t, p)) + "/comm"
	clitest.Eventually(t, func() bool { name, _ := os.ReadFile(file); return string(name) == "lock-guard\n" }, "it is renamed")
}

// Many daemons take a second SIGTERM as the order to exit at once. The process in a session of its own is signalled last.
func TestTheChildOfAWrapperScriptGetsOneSIGTERM(t *testing.T) {
	const (
		wrapper = `trap 'until [ -e "$0.got" ]; do sleep 0.01; done; trap - TERM; kill $$' TERM
			setsid sh -c "$1" "$0" & sh -c "$2" "$0" & wait`
		apart  = `trap ': >"$0.last"; exit' TERM; echo ready; for i in $(seq 600); do sleep 0.1; done`
		daemon = `trap 'echo TERM; : >"$0.got"' TERM; echo ready; until [ -e "$0.last" ]; do sleep 0.01; done; echo done`
	)
	s, _, _ := clitest.Serve(t)
	file := filepath.Join(t.TempDir(), "file")
	p := s.Start(t, "run", "--ttl", "1m", "--grace", "20s", "key", "--", "sh", "-c", wrapper, file, apart, daemon)
	require.Equal(t, []string{"ready", "ready"}, []string{p.Line(), p.Line()})
	p.Signal(syscall.SIGTERM)
	require.Equal(t, "TERM\ndone\n", p.Output(exit.Signal+int(syscall.SIGTERM)))
}

// A standby may wait for longer than the folder of its release exists.
func TestTheCommandStartsAfterTheProgramWasRemoved(t *testing.T) {
	s, _, client := clitest.Serve(t)
	require.NoError(t, client.Set(t.Context(), "key", "other", 0).Err())
	path := filepath.Join(t.TempDir(), "redislock")
	p := s.Script(t, `cp "$REDISLOCK" "$0" && exec "$0" run key -- echo ran`, path)
	clitest.Eventually(t, func() bool { return strings.Contains(s.Output(t, 0, "--json", "inspect", "key"), `"waiting":1`) }, "it waits")
	require.NoError(t, os.Remove(path))
	require.NoError(t, client.Del(t.Context(), "key").Err())
	require.Equal(t, "ran\n", p.Output(0))
}

func TestLeftoversOutsideTheProcessGroupFinishToo(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	p := patiently(t, s, "run", "key", leaving(":", `exec setsid sh -c 'sleep 2; echo finished'`))
	require.Equal(t, "left\nfinished\n", p.Output(0))
	require.Empty(t, p.ErrOut.String())
}

// leavesDaemon starts a daemon, which runs until it is terminated. A child that it never reaps stays in the command's group.
const leavesDaemon = `(true & exec setsid sh -c 'echo $$ >"$0"; exec tail -f /dev/null' "$0") & until [ -s "$0" ]; do sleep 0.01; done; `

// su -c and runuser -c give their command a session of its own, as setsid does.
func TestWorkInAnotherSessionIsWaitedFor(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	p := s.Start(t, "run", "key", "-c", `setsid -w bash -c 'echo dump > >(sleep 2; cat)'; :`)
	require.Equal(t, "dump\n", p.Output(0))
	require.Empty(t, p.ErrOut.String())
}

func TestAStepThatIsTerminatedIsNamedWithoutItsArguments(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for _, step := range []string{"tail -n 12345 -f /dev/null", "timeout 12345 sleep 12345"} { // timeout makes a group, but no session
		name, _, _ := strings.Cut(step, " ")
		p := s.Start(t, "run", "--leftover-wait", "0", "key", "--", "sh", "-c",
			leavesDaemon+step+` & until [ "$(cat /proc/$!/comm)" = "$1" ]; do sleep 0.01; done; echo $!; cat "$0"`, filepath.Join(t.TempDir(), "pid"), name)
		id, daemon := p.Line(), p.Line()
		p.Output(exit.Unfinished)
		require.Contains(t, p.ErrOut.String(), name+" (pid "+id+")")
		require.Contains(t, p.ErrOut.String(), "(pid "+daemon+")", "it is terminated too")
		require.NotContains(t, p.ErrOut.String(), " 12345 ")
	}
}

// As the leader of a process group, setsid forks, and exits with 0 at once.
func TestTheJobOfACommandThatIsSetsidIsAStep(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for _, before := range []string{"", "env"} {
		p := s.Script(t, `exec $REDISLOCK run key -- `+before+` setsid sh -c 'sleep 1; echo finished'`)
		require.Equal(t, "finished\n", p.Output(0), before)
		require.Empty(t, p.ErrOut.String())
	}
	s.Output(t, exit.Unfinished, "run", "--leftover-wait", "300ms", "key", "-c", "exec setsid sleep 100")
}
