//go:build unix

package main

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

// The tests run the command as processes of its own, which are this very program.
const asCommand = "REDISLOCK_TEST_AS_COMMAND"

// testMain runs the tests, or command if a test has started this process.
func testMain(m *testing.M, command func()) {
	if strings.HasPrefix(os.Args[0], "redislock-") || os.Getenv(asCommand) != "" { // a job's helpers have such names
		command()
		return
	}
	// Started by nohup, this process ignores SIGHUP, and so would those that it starts.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	os.Exit(m.Run())
}

// within bounds what is to happen soon, on a machine that has much else to do.
const within = 30 * time.Second

// A site is where commands run: the value of REDIS_URL.
type site string

func (s site) env() []string {
	// The race detector would have each process take a second more to end, and hide a race behind its exit code.
	return []string{asCommand + "=1", "REDIS_URL=" + string(s), "REDISCLI_AUTH=", "VALKEYCLI_AUTH=", "GORACE=atexit_sleep_ms=0 halt_on_error=1"}
}

// serve starts a Redis for the commands of a test, which runs beside others.
func serve(t *testing.T, args ...string) (site, *redistest.Server, *redis.Client) {
	t.Helper()
	t.Parallel()
	server := redistest.Start(t, args...)
	return site("redis://" + server.Addr), server, server.Client(nil)
}

func clientOf(t *testing.T, server *redisserver.Server) *redis.Client {
	client := redis.NewClient(&redis.Options{Addr: server.Addr})
	t.Cleanup(redistest.Closer(client))
	return client
}

// A process is a redislock that runs.
type process struct {
	t      *testing.T
	cmd    *exec.Cmd
	lines  chan string // of its standard output, and that of its command
	errOut bytes.Buffer
	exited chan struct{}
}

func (s site) start(t *testing.T, args ...string) *process {
	t.Helper()
	return s.launch(t, exec.Command(program(t), args...))
}

// script starts a shell, in which $REDISLOCK is the program.
func (s site) script(t *testing.T, script string, args ...string) *process {
	t.Helper()
	return s.launch(t, exec.Command("sh", append([]string{"-c", script}, args...)...))
}

func program(t *testing.T) string {
	t.Helper()
	path, err := os.Executable()
	require.NoError(t, err)
	return path
}

// launch starts a process without a terminal. The variables in cmd.Env are added to the usual ones.
func (s site) launch(t *testing.T, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{t: t, cmd: cmd, lines: make(chan string, 1000), exited: make(chan struct{})}
	p.cmd.Env = slices.Concat(os.Environ(), s.env(), []string{"REDISLOCK=" + program(t)}, cmd.Env)
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	p.cmd.Stderr = &p.errOut
	p.cmd.WaitDelay = time.Second
	out, write, err := os.Pipe()
	require.NoError(t, err)
	p.cmd.Stdout = write
	require.NoError(t, p.cmd.Start())
	write.Close()
	go func() {
		defer close(p.lines)
		lines := bufio.NewScanner(out)
		for lines.Buffer(nil, 4<<20); lines.Scan(); {
			p.lines <- lines.Text()
		}
	}()
	go func() {
		_ = p.cmd.Wait()
		close(p.exited)
	}()
	t.Cleanup(func() {
		_ = p.cmd.Process.Kill()
		<-p.exited
		out.Close()
	})
	return p
}

// line returns the next line of its output.
func (p *process) line() string {
	p.t.Helper()
	select {
	case line, ok := <-p.lines:
		if !ok {
			<-p.exited
			require.FailNow(p.t, "it has ended", "%v\n%s", p.cmd.ProcessState, &p.errOut)
		}
		return line
	case <-time.After(within):
		require.FailNow(p.t, "it says nothing")
		return ""
	}
}

func (p *process) signal(sig syscall.Signal) {
	p.t.Helper()
	require.NoError(p.t, p.cmd.Process.Signal(sig))
}

// code returns the exit code once it has ended, as a shell reports it.
func (p *process) code() int {
	p.t.Helper()
	select {
	case <-p.exited:
		if status := p.cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
			return exit.Signal + int(status.Signal())
		}
		return p.cmd.ProcessState.ExitCode()
	case <-time.After(within):
		require.FailNow(p.t, "it does not end")
		return 0
	}
}

// output runs it to its end, and returns its standard output.
func (s site) output(t *testing.T, code int, args ...string) string {
	t.Helper()
	return s.start(t, args...).output(code)
}

func lookup(env map[string]string) func(string) (string, bool) {
	return func(name string) (string, bool) {
		value, ok := env[name]
		return value, ok
	}
}

// nowhere returns a site at which no server listens.
func nowhere(t *testing.T) site { return site("unix://" + filepath.Join(t.TempDir(), "none")) }

// output waits for its end, and returns the rest of its standard output.
func (p *process) output(code int) string {
	t := p.t
	t.Helper()
	require.Equal(t, code, p.code(), "%s", &p.errOut)
	var all bytes.Buffer
	for line := range p.lines {
		all.WriteString(line + "\n")
	}
	return all.String()
}

// alive returns a path that commands open for writing, and a channel that tells when the last
// process has ended that had it open.
func alive(t *testing.T) (path string, gone <-chan time.Time) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "alive")
	require.NoError(t, syscall.Mkfifo(path, 0o600))
	ended := make(chan time.Time, 1)
	go func() {
		f, err := os.Open(path) // waits for the first who writes
		if err != nil {
			return
		}
		defer f.Close()
		_, _ = io.Copy(io.Discard, f)
		ended <- time.Now()
	}()
	t.Cleanup(func() { // where nobody has come
		f, err := os.OpenFile(path, os.O_WRONLY|syscall.O_NONBLOCK, 0)
		if err == nil {
			f.Close()
		}
	})
	return path, ended
}

func ends(t *testing.T, gone <-chan time.Time) time.Time {
	t.Helper()
	select {
	case at := <-gone:
		return at
	case <-time.After(within):
		require.FailNow(t, "processes go on")
		return time.Time{}
	}
}

// eventually waits for what the test has no event for.
func eventually(t *testing.T, is func() bool, what string) {
	t.Helper()
	require.Eventually(t, is, within, 5*time.Millisecond, what)
}

func free(t *testing.T, client *redis.Client, key string) bool {
	t.Helper()
	err := client.Get(t.Context(), key).Err()
	if errors.Is(err, redis.Nil) {
		return true
	}
	require.NoError(t, err)
	return false
}
