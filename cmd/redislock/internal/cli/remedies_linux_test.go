package cli

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

// These tests stage the README's advice: the harm shows without it, and not with it.

// crontab returns the README's line in two parts: the time limit, and redislock's call up to the job. It leaves out the
// minimum hold, which is over by the next night.
func crontab(t *testing.T) (limit, call string) {
	t.Helper()
	limit, call = readmeLine(t, nightly)
	return limit, strings.Replace(call, "--min-hold 10m", "", 1)
}

func TestReadmeCrontabDoesNotHideAHungJob(t *testing.T) {
	if testing.Short() {
		t.Skip("too slow for -short")
	}
	s, _, client := clitest.Serve(t)
	limit, call := crontab(t)
	night := func(limit, job string) *clitest.Process { return s.Script(t, "exec "+limit+call+`sh -c "$0"`, job) }
	const hangs = `trap '' TERM; echo begun; exec sleep 100`

	hung := night("", hangs)
	hung.Line()
	next := night("", "echo ran")
	require.Empty(t, next.Output(0))
	require.Empty(t, next.ErrOut.String())
	s.Output(t, 0, "break", "--yes", "nightly-backup")
	hung.Code()
	clitest.Eventually(t, func() bool { return clitest.Free(t, client, "nightly-backup") }, "the key is free")

	hung = night(strings.Replace(limit, "-k 1m", "-k 0.5", 1), hangs)
	hung.Line()
	hung.Signal(syscall.SIGALRM) // tells timeout that the time is up
	require.NotZero(t, hung.Code())
	require.Contains(t, hung.ErrOut.String(), "timeout", "cron mails only output")
	clitest.Eventually(t, func() bool { return clitest.Free(t, client, "nightly-backup") }, "the lease ends")
	next = night(limit, "echo ran")
	require.Equal(t, "ran\n", next.Output(0))
	require.Empty(t, next.ErrOut.String())
}

// A timeout inside the command would repeat the signal, and many programs give up their cleanup at the second.
func TestReadmeCrontabLetsAStoppedJobCleanUp(t *testing.T) {
	s, _, client := clitest.Serve(t)
	limit, call := crontab(t)
	const job = `trap 'trap - TERM; sleep 0.3 && echo clean; exit 0' TERM; echo $PPID; while :; do sleep 0.05; done`
	p := s.Script(t, "exec "+limit+call+`sh -c "$0"`, job)
	parent, err := os.Readlink("/proc/" + p.Line() + "/exe")
	require.NoError(t, err)
	require.Equal(t, clitest.Program(t), parent, "nothing stands between redislock and the job")
	p.Signal(syscall.SIGALRM) // tells timeout that the time is up
	require.Equal(t, "clean\n", p.Output(124), "a job that was cut short is no success")
	require.True(t, clitest.Free(t, client, "nightly-backup"))
}

// readmeSteps returns the README's script for a job of two steps.
func readmeSteps(t *testing.T) string {
	t.Helper()
	return inReadme(t, ".*`-c '(.*backup && upload)'`.*")[1]
}

func TestReadmeStepsLetAStoppedStepCleanUp(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	limit, call := crontab(t)
	steps := strings.NewReplacer("backup", `sh -c "$0"`, "upload", "echo upload").Replace(readmeSteps(t))
	const backup = `trap 'sleep 1; echo clean; exit 0' TERM; echo begun; while :; do sleep 0.05; done` // longer than --grace
	p := s.Script(t, "exec "+limit+call+`sh -c "$0" "$1"`, steps, backup)
	p.Line()
	p.Signal(syscall.SIGALRM) // tells timeout that the time is up
	require.Equal(t, "clean\n", p.Output(124))
}

// The step's script dies of the signal, and leaves its tool behind. A process in a session of its own is signalled after
// the tool, and so tells it when no second signal can come any more.
func TestReadmeStepsSignalAToolOnce(t *testing.T) {
	const (
		backup = `trap 'until [ -e "$0.got" ]; do sleep 0.01; done; exit 1' TERM
			setsid sh -c "$1" "$0" & sh -c "$2" "$0" & wait`
		apart = `trap ': >"$0.last"; exit' TERM; echo ready; for i in $(seq 600); do sleep 0.1; done`
		tool  = `trap 'echo TERM; : >"$0.got"' TERM; echo ready; until [ -e "$0.last" ]; do sleep 0.01; done; echo done`
	)
	s, _, _ := clitest.Serve(t)
	steps := strings.NewReplacer("backup", `sh -c "$0" "$@"`, "upload", "echo upload").Replace(readmeSteps(t))
	p := s.Start(t, "run", "--ttl", "1m", "--grace", "20s", "key", "--", "sh", "-c", steps, backup, filepath.Join(t.TempDir(), "file"), apart, tool)
	require.Equal(t, []string{"ready", "ready"}, []string{p.Line(), p.Line()})
	p.Signal(syscall.SIGTERM)
	require.Equal(t, "TERM\ndone\n", p.Output(exit.Signal+int(syscall.SIGTERM)))
}

func TestOnlyAStepInsideTheCommandIsSkippedWithIt(t *testing.T) {
	s, _, client := clitest.Serve(t)
	require.NoError(t, client.Set(t.Context(), "key", "another", 0).Err())
	require.Equal(t, "upload\n", s.Script(t, `$REDISLOCK try -E 0 key -- echo backup && echo upload`).Output(0))
	require.Empty(t, s.Script(t, `$REDISLOCK try -E 0 key -c 'echo backup && echo upload'`).Output(0))
}

func TestASuspendedRedislockIsKilledBeforeItsLockIsBroken(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for key, kill := range map[string]bool{"only broken": false, "killed and broken": true} {
		path, gone := clitest.Alive(t)
		p := s.Start(t, "run", "--ttl", "1h", key, "--", "sh", "-c", clitest.Stubborn, path)
		require.Equal(t, "ready", p.Line())
		p.Signal(syscall.SIGSTOP)
		if kill {
			p.Signal(syscall.SIGKILL)
			clitest.Ends(t, gone)
		}
		s.Output(t, 0, "break", "--yes", key)
		s.Output(t, 0, "run", key, "true")
		require.Empty(t, gone, "without the kill, the command runs beside the next holder")
	}
}
