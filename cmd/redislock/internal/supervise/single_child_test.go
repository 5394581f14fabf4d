//go:build unix

package supervise

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

// The job reports each signal before it finishes, and the daemon exits without waiting for it.
func TestSingleChildKeepsSignalsFromTheJobsOfADaemon(t *testing.T) {
	const (
		daemon = `trap 'echo daemon; exit 0' $1; sh -c "$2" "$0" $1 & while :; do sleep 0.05; done`
		job    = `trap 'echo job' $1 TERM; echo ready; ` + untilFile + `; echo finished`
	)
	s, _, _ := clitest.Serve(t)
	for _, command := range []string{"run", "lead"} {
		for name, sig := range map[string]syscall.Signal{"HUP": syscall.SIGHUP, "TERM": syscall.SIGTERM, "USR1": syscall.SIGUSR1} {
			file := filepath.Join(t.TempDir(), "go on")
			p := s.Start(t, command, "--single-child", "--ttl", "3h", "--grace", "1h", "--leftover-wait", "1h", "key", "--", "sh", "-c", daemon, file, name, job)
			require.Equal(t, "ready", p.Line())
			p.Signal(sig)
			require.Equal(t, "daemon", p.Line(), name)
			require.NoError(t, os.WriteFile(file, nil, 0o600))
			require.Equal(t, "finished\n", p.Output(0), name)
			require.Empty(t, p.ErrOut.String(), name)
		}
	}
}

func TestSingleChildLeavesNoProcessBehind(t *testing.T) {
	const job = `trap 'echo terminated; exit' TERM; echo ready; while :; do sleep 0.05; done`
	s, _, _ := clitest.Serve(t)
	for how, code := range map[string]int{"lost": exit.Lost, "terminated": exit.Signal + int(syscall.SIGTERM)} {
		p := s.Start(t, "run", "--single-child", "--ttl", "3h", "--grace", "1h", how, "--", "sh", "-c", `sh -c "$0" & wait`, job)
		require.Equal(t, "ready", p.Line())
		if how == "lost" {
			s.Output(t, 0, "break", "--yes", how)
		} else {
			p.Signal(syscall.SIGTERM)
		}
		require.Equal(t, "terminated\n", p.Output(code), how)
	}
}

func TestSingleChildPassesCtrlCOnAfterAForwardedSIGINT(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	term := clitest.OpenTerminal(t, s, `trap 'echo script too' INT; $REDISLOCK run --single-child key -- sh -c "
		trap 'trap exit INT; echo ready' INT; kill -INT \$PPID; while :; do sleep 0.05; done"`)
	term.Says("ready")
	term.Types("\x03")
	term.Says("script too")
}
