//go:build unix

package supervise

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/stretchr/testify/require"
)

func TestTheCommandReadsFromTheTerminalAndGivesItBack(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	term := clitest.OpenTerminal(t, s, `$REDISLOCK run key -- sh -c 'echo first; read a; echo "got $a"'; echo second; read b; echo "then $b"`)
	term.Says("first")
	term.Types("one\n")
	term.Says("got one")
	term.Says("second")
	term.Types("two\n")
	term.Says("then two")
}

func TestCtrlCReachesTheCommandAndCtrlZDoesNotStopIt(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	term := clitest.OpenTerminal(t, s, `trap : INT; $REDISLOCK run key -- sh -c 'trap "exit 5" INT; echo ready; read a; echo "got $a"; while :; do sleep 0.05; done'; echo "code $?"`)
	term.Says("ready")
	term.Types("\x1a") // Ctrl-Z
	term.Types("one\n")
	term.Says("got one")
	term.Types("\x03") // Ctrl-C
	term.Says("code 5")
}

func TestOtherPipelineCommandsKeepTheTerminal(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	term := clitest.OpenTerminal(t, s, `$REDISLOCK run key -- echo text | (read a; read b < /dev/tty; echo "got $a and $b")`)
	term.Types("one\n")
	term.Says("got text and one")
}

const asks = `sh -c 'echo asking >/dev/tty; read a </dev/tty; echo "got $a" >/dev/tty'`

func TestPromptsWorkWithRedirectedStreams(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for name, line := range map[string]string{
		"pipe":       asks + " | cat",
		"file":       asks + " >/dev/null",
		"no input":   asks + " </dev/null",
		"no streams": asks + " </dev/null >/dev/null 2>&1",
		"password":   `sh -c 'stty -echo </dev/tty; "$@"; stty echo </dev/tty' sh ` + asks + " | cat",
		"nested":     "$REDISLOCK run inner -- " + asks + " | cat",
		// As with timeout(1), only a child is stopped.
		"child": `sh -c 'trap : TTIN TTOU; "$@"; :' sh ` + asks + " | cat",
	} {
		t.Run(name, func(t *testing.T) {
			term := clitest.OpenTerminal(t, s, "$REDISLOCK run key -- "+line+`; echo over; read b; echo "then $b"`)
			term.Says("asking")
			term.Types("one\n")
			term.Says("got one")
			term.Says("over")
			term.Types("two\n")
			term.Says("then two")
		})
	}
}

func interactive(t *testing.T, s clitest.Site) *clitest.Terminal {
	t.Helper()
	return clitest.OpenShell(t, s, "bash", "--norc", "--noprofile", "--noediting", "-i")
}

func TestAPagerGetsTheTerminalBackAfterAPrompt(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	term := interactive(t, s)
	term.Types(`$REDISLOCK run key -- sh -c 'echo ask""ing >&2; read a; echo $a; exec sleep 100' | (read a; echo pag""ing; read b </dev/tty; echo "got $a and $b")` + "\n")
	term.Says("asking")
	term.Types("one\n")
	term.Says("paging")
	term.Types("two\n")
	term.Says("got one and two")
}

func TestAJobInTheBackgroundSaysThatItNeedsTheTerminal(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	term := interactive(t, s)
	term.Types(`$REDISLOCK run key -- sh -c 'read a; echo "got $a"' &` + "\n")
	term.Says("with fg")
	term.Types("fg\none\n")
	term.Says("got one")
}

func TestCtrlCStopsTheCallingScript(t *testing.T) {
	s, _, client := clitest.Serve(t)
	require.NoError(t, client.Set(t.Context(), "taken", "another", 0).Err())
	const sleeps = `sh -c 'echo ready >&2; exec sleep 100'`
	for name, c := range map[string]struct{ step, ready string }{
		"holding":    {"run key -- " + sleeps, "ready"},
		"redirected": {"run key -- " + sleeps + " >/dev/null", "ready"},
		"leading":    {"lead key -- " + sleeps, "ready"},
		"nested":     {"run key -- $REDISLOCK run inner -- " + sleeps, "ready"},
		"waiting":    {"run taken -- true", `waiting for "taken": held by another program`},
		"watching":   {"watch key", "free"},
		// Whether this script goes on is up to its shell, which must get the signal as it would without redislock.
		"handled": {`run key -- sh -c 'trap "exit 1" INT; echo ready; while :; do sleep 0.05; done'`, "ready"},
	} {
		t.Run(name, func(t *testing.T) {
			script := "$REDISLOCK " + c.step + "; echo next step"
			if name == "handled" {
				script = "trap exit INT; " + script
			}
			term := clitest.OpenShell(t, s, "bash", "-c", script)
			term.Says(c.ready)
			term.Types("\x03")
			require.NotContains(t, term.Rest(), "next step")
			require.True(t, clitest.Free(t, client, "key"))
		})
	}
}

func TestASignalForOneProcessDoesNotStopTheCallingScript(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for _, target := range []string{"$$", "$PPID"} {
		term := clitest.OpenShell(t, s, "bash", "-c", `$REDISLOCK run key -- sh -c 'kill -INT `+target+`; while :; do sleep 0.05; done'; echo "code $?"`)
		term.Says("code 130")
	}
}

func TestCtrlCReachesTheCommandOnce(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for _, redirection := range []string{"", ">/dev/null"} {
		term := clitest.OpenTerminal(t, s, `trap : INT; $REDISLOCK run key -- sh -c 'n=0; trap "n=\$((n+1))" INT; echo ready >&2
			until [ $n != 0 ]; do sleep 0.05; done; sleep 0.5; echo "count $n." >&2' `+redirection)
		term.Says("ready")
		term.Types("\x03")
		term.Says("count 1.")
	}
}

func TestAWaitIsAnnouncedOnlyOnATerminal(t *testing.T) {
	s, _, client := clitest.Serve(t)
	holder := s.Start(t, "run", "key", "--", "sh", "-c", "echo ready; exec sleep 100")
	holder.Line()
	clitest.Eventually(t, func() bool { return strings.Contains(s.Output(t, 0, "ls"), " sh ") }, "it has a name")
	quiet := s.Start(t, "run", "--keyspace-events", "off", "key", "--", "true")
	clitest.Eventually(t, func() bool { return client.ZCard(t.Context(), "redislock:queue:{key}").Val() == 1 }, "it waits")
	term := clitest.OpenTerminal(t, s, "$REDISLOCK run key -- echo ran")
	term.Says(fmt.Sprintf("pid %d); 2 are waiting", holder.Cmd.Process.Pid))
	holder.Signal(syscall.SIGTERM)
	term.Says("ran")
	quiet.Output(0)
	require.Empty(t, quiet.ErrOut.String())
}

func TestTheEchoIsRestoredForProcessesThatCannotDoSo(t *testing.T) {
	if testing.Short() {
		t.Skip("too slow for -short")
	}
	s, _, _ := clitest.Serve(t)
	for key, c := range map[string]struct{ then, want string }{
		"left behind": {leaving(`trap 'stty echo </dev/tty; exit' TERM`, "sleep 100"), "echo"},
		"lock lost":   {`$REDISLOCK break --yes "$REDISLOCK_KEY"; exec sleep 100`, "echo"},
		"on purpose":  {"true", "-echo"},
	} {
		term := clitest.OpenShell(t, s, "sh", "-c", `$REDISLOCK run "$0" -c "stty -echo; $1"; echo modes; stty -a`, key, c.then)
		term.Says("modes")
		require.Contains(t, strings.Fields(term.Rest()), c.want, key)
	}
}
