//go:build unix

package clitest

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

// A Terminal has a shell script that runs redislock, as people do it.
type Terminal struct {
	t     *testing.T
	PTY   *os.File
	lines chan string
	Cmd   *exec.Cmd
	Said  []string
}

func OpenTerminal(t *testing.T, s Site, script string) *Terminal {
	t.Helper()
	return OpenShell(t, s, "sh", "-c", script)
}

func OpenShell(t *testing.T, s Site, shell string, args ...string) *Terminal {
	t.Helper()
	var err error
	term := &Terminal{t: t, Cmd: exec.Command(shell, args...), lines: make(chan string, 1000)}
	term.Cmd.Env = append(append(os.Environ(), s.Env()...), "REDISLOCK="+Program(t), "HISTFILE=", "TERM=dumb")
	term.PTY, err = pty.Start(term.Cmd)
	require.NoError(t, err)
	go func() {
		defer close(term.lines)
		for lines := bufio.NewScanner(term.PTY); lines.Scan(); {
			term.lines <- strings.TrimSpace(lines.Text())
		}
	}()
	t.Cleanup(func() {
		term.PTY.Close() // hangs up, which ends whoever is there
		_ = term.Cmd.Process.Kill()
		_ = term.Cmd.Wait()
	})
	return term
}

// Says waits for a line that has the text.
func (term *Terminal) Says(text string) {
	term.t.Helper()
	timeout := time.After(Within)
	for {
		select {
		case line, ok := <-term.lines:
			require.True(term.t, ok, "it ends without %q: %q", text, term.Said)
			term.Said = append(term.Said, line)
			if strings.Contains(line, text) {
				return
			}
		case <-timeout:
			require.FailNow(term.t, "it does not say "+text, "%q", term.Said)
		}
	}
}

// Rest waits until all processes have left the terminal, and returns what else they said.
func (term *Terminal) Rest() (text string) {
	term.t.Helper()
	for timeout := time.After(Within); ; {
		select {
		case line, ok := <-term.lines:
			if !ok {
				return text
			}
			text += line + "\n"
		case <-timeout:
			require.FailNow(term.t, "it does not end", "%q %q", term.Said, text)
		}
	}
}

func (term *Terminal) Types(text string) {
	term.t.Helper()
	_, err := term.PTY.WriteString(text)
	require.NoError(term.t, err)
}
