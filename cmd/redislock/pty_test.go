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
	said  []string
}

func openTerminal(t *testing.T, s site, script string) *terminal {
	t.Helper()
	return openShell(t, s, "sh", "-c", script)
}

func openShell(t *testing.T, s site, shell string, args ...string) *terminal {
	t.Helper()
	var err error
	term := &terminal{t: t, cmd: exec.Command(shell, args...), lines: make(chan string, 1000)}
	term.cmd.Env = append(append(os.Environ(), s.env()...), "REDISLOCK="+program(t), "HISTFILE=", "TERM=dumb")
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
			require.True(term.t, ok, "it ends without %q: %q", text, term.said)
			term.said = append(term.said, line)
			if strings.Contains(line, text) {
				return
			}
		case <-timeout:
			require.FailNow(term.t, "it does not say "+text, "%q", term.said)
		}
	}
}

// rest waits until all processes have left the terminal, and returns what else they said.
func (term *terminal) rest() (text string) {
	term.t.Helper()
	for timeout := time.After(within); ; {
		select {
		case line, ok := <-term.lines:
			if !ok {
				return text
			}
			text += line + "\n"
		case <-timeout:
			require.FailNow(term.t, "it does not end", "%q %q", term.said, text)
		}
	}
}

func (term *terminal) types(text string) {
	term.t.Helper()
	_, err := term.pty.WriteString(text)
	require.NoError(term.t, err)
}
