//go:build unix

// Package clitest runs the command for the tests of its packages: as a process, on a terminal, and in front of servers that
// it imitates. Only tests import it.
package clitest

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

// Main runs the tests, or command if a test has started this process.
func Main(m *testing.M, command func()) {
	if strings.HasPrefix(os.Args[0], "redislock-") || os.Getenv(asCommand) != "" { // a job's helpers have such names
		command()
		return
	}
	// Started by nohup, this process ignores SIGHUP, and so would those that it starts.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	os.Exit(m.Run())
}

// Within bounds what is to happen soon, on a machine that has much else to do.
const Within = 30 * time.Second

// A Site is where commands run: the value of REDIS_URL.
type Site string

func (s Site) Env() []string {
	// The race detector would have each process take a second more to end, and hide a race behind its exit code.
	return []string{asCommand + "=1", "REDIS_URL=" + string(s), "REDISCLI_AUTH=", "VALKEYCLI_AUTH=", "GORACE=atexit_sleep_ms=0 halt_on_error=1"}
}

// Serve starts a Redis for the commands of a test, which runs beside others.
func Serve(t *testing.T, args ...string) (Site, *redistest.Server, *redis.Client) {
	t.Helper()
	t.Parallel()
	server := redistest.Start(t, args...)
	return Site("redis://" + server.Addr), server, server.Client(nil)
}

func ClientOf(t *testing.T, server *redisserver.Server) *redis.Client {
	client := redis.NewClient(&redis.Options{Addr: server.Addr})
	t.Cleanup(redistest.Closer(client))
	return client
}

// A Process is a redislock that runs.
type Process struct {
	T      *testing.T
	Cmd    *exec.Cmd
	Lines  chan string // of its standard output, and that of its command
	ErrOut bytes.Buffer
	exited chan struct{}
}

func (s Site) Start(t *testing.T, args ...string) *Process {
	t.Helper()
	return s.Launch(t, exec.Command(Program(t), args...))
}

// Script starts a shell, in which $REDISLOCK is the program.
func (s Site) Script(t *testing.T, script string, args ...string) *Process {
	t.Helper()
	return s.Launch(t, exec.Command("sh", append([]string{"-c", script}, args...)...))
}

func Program(t *testing.T) string {
	t.Helper()
	path, err := os.Executable()
	require.NoError(t, err)
	return path
}

// Launch starts a process without a terminal. The variables in cmd.Env are added to the usual ones.
func (s Site) Launch(t *testing.T, cmd *exec.Cmd) *Process {
	t.Helper()
	p := &Process{T: t, Cmd: cmd, Lines: make(chan string, 1000), exited: make(chan struct{})}
	p.Cmd.Env = slices.Concat(os.Environ(), s.Env(), []string{"REDISLOCK=" + Program(t)}, cmd.Env)
	p.Cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	p.Cmd.Stderr = &p.ErrOut
	p.Cmd.WaitDelay = time.Second
	out, write, err := os.Pipe()
	require.NoError(t, err)
	p.Cmd.Stdout = write
	require.NoError(t, p.Cmd.Start())
	write.Close()
	go func() {
		defer close(p.Lines)
		lines := bufio.NewScanner(out)
		for lines.Buffer(nil, 4<<20); lines.Scan(); {
			p.Lines <- lines.Text()
		}
	}()
	go func() {
		_ = p.Cmd.Wait()
		close(p.exited)
	}()
	t.Cleanup(func() {
		_ = p.Cmd.Process.Kill()
		<-p.exited
		out.Close()
	})
	return p
}

// Line returns the next line of its output.
func (p *Process) Line() string {
	p.T.Helper()
	select {
	case line, ok := <-p.Lines:
		if !ok {
			<-p.exited
			require.FailNow(p.T, "it has ended", "%v\n%s", p.Cmd.ProcessState, &p.ErrOut)
		}
		return line
	case <-time.After(Within):
		require.FailNow(p.T, "it says nothing")
		return ""
	}
}

func (p *Process) Signal(sig syscall.Signal) {
	p.T.Helper()
	require.NoError(p.T, p.Cmd.Process.Signal(sig))
}

// Code returns the exit code once it has ended, as a shell reports it.
func (p *Process) Code() int {
	p.T.Helper()
	select {
	case <-p.exited:
		if status := p.Cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
			return exit.Signal + int(status.Signal())
		}
		return p.Cmd.ProcessState.ExitCode()
	case <-time.After(Within):
		require.FailNow(p.T, "it does not end")
		return 0
	}
}

// Output runs it to its end, and returns its standard output.
func (s Site) Output(t *testing.T, code int, args ...string) string {
	t.Helper()
	return s.Start(t, args...).Output(code)
}

func Lookup(env map[string]string) func(string) (string, bool) {
	return func(name string) (string, bool) {
		value, ok := env[name]
		return value, ok
	}
}

// Nowhere returns a site at which no server listens.
func Nowhere(t *testing.T) Site { return Site("unix://" + filepath.Join(t.TempDir(), "none")) }

// Output waits for its end, and returns the rest of its standard output.
func (p *Process) Output(code int) string {
	t := p.T
	t.Helper()
	require.Equal(t, code, p.Code(), "%s", &p.ErrOut)
	var all bytes.Buffer
	for line := range p.Lines {
		all.WriteString(line + "\n")
	}
	return all.String()
}

// Alive returns a path that commands open for writing, and a channel that tells when the last
// process has ended that had it open.
func Alive(t *testing.T) (path string, gone <-chan time.Time) {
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

func Ends(t *testing.T, gone <-chan time.Time) time.Time {
	t.Helper()
	select {
	case at := <-gone:
		return at
	case <-time.After(Within):
		require.FailNow(t, "processes go on")
		return time.Time{}
	}
}

// Eventually waits for what the test has no event for.
func Eventually(t *testing.T, is func() bool, what string) {
	t.Helper()
	require.Eventually(t, is, Within, 5*time.Millisecond, what)
}

func Free(t *testing.T, client *redis.Client, key string) bool {
	t.Helper()
	err := client.Get(t.Context(), key).Err()
	if errors.Is(err, redis.Nil) {
		return true
	}
	require.NoError(t, err)
	return false
}
