//go:build unix

package main

import (
	"bufio"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/creack/pty"
	"github.com/stretchr/testify/require"
)

// A terminal has a shell script that runs redislock, as people do it.
type terminal struct {
	t     *testing.T
	pty   *os.File
	lines chan string
	cmd   *exec.Cmd
}

func openTerminal(t *testing.T, s site, script string) *terminal {
	t.Helper()
	program, err := os.Executable()
	require.NoError(t, err)
	term := &terminal{t: t, cmd: exec.Command("sh", "-c", script), lines: make(chan string, 1000)}
	term.cmd.Env = append(append(os.Environ(), s.env()...), "REDISLOCK="+program)
	term.pty, err = pty.Start(term.cmd)
	require.NoError(t, err)
	go func() {
		defer close(term.lines)
		for lines := bufio.NewScanner(term.pty); lines.Scan(); {
			term.lines <- strings.TrimSpace(lines.Text())
		}
	}()
	t.Cleanup(func() {
		term.pty.Close() // hangs up, which ends whoever is there
		_ = term.cmd.Process.Kill()
		_ = term.cmd.Wait()
	})
	return term
}

// says waits for a line that has the text.
func (term *terminal) says(text string) {
	term.t.Helper()
	timeout := time.After(within)
	for {
		select {
		case line, ok := <-term.lines:
			require.True(term.t, ok, "it ends without %q", text)
			if strings.Contains(line, text) {
				return
			}
		case <-timeout:
			require.FailNow(term.t, "it does not say "+text)
		}
	}
}

func (term *terminal) types(text string) {
	term.t.Helper()
	_, err := term.pty.WriteString(text)
	require.NoError(term.t, err)
}

func TestTheCommandReadsFromTheTerminalAndGivesItBack(t *testing.T) {
	s, _, _ := serve(t)
	term := openTerminal(t, s, `$REDISLOCK run key -- sh -c 'echo first; read a; echo "got $a"'; echo second; read b; echo "then $b"`)
	term.says("first")
	term.types("one\n")
	term.says("got one")
	term.says("second")
	term.types("two\n")
	term.says("then two")
}

func TestCtrlCReachesTheCommandAndCtrlZDoesNotStopIt(t *testing.T) {
	s, _, _ := serve(t)
	term := openTerminal(t, s, `trap : INT; $REDISLOCK run key -- sh -c 'trap "exit 5" INT; echo ready; read a; echo "got $a"; while :; do sleep 0.05; done'; echo "code $?"`)
	term.says("ready")
	term.types("\x1a") // Ctrl-Z
	term.types("one\n")
	term.says("got one")
	term.types("\x03") // Ctrl-C
	term.says("code 5")
}

func TestOthersOfAPipelineKeepTheTerminal(t *testing.T) {
	s, _, _ := serve(t)
	term := openTerminal(t, s, `$REDISLOCK run key -- echo text | (read a; read b < /dev/tty; echo "got $a and $b")`)
	term.types("one\n")
	term.says("got text and one")
}
