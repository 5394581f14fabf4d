package harness

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/platform"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// ChildCommands are further commands that a child obeys, by their first word. TestMain adds them before it calls Main.
var ChildCommands = make(map[string]func(m *redislock.LockManager, args []string))

// ChildDeadlockTimeout is the deadlock timeout of a child's manager.
const ChildDeadlockTimeout = 100 * time.Millisecond

// serveAsChild obeys "lock N KEY TTL" and "unlock N", N being any name for the
// lock, and tells "held N TOKEN", "failed N ERROR", "released N ERROR" and, when
// it is no longer held, "done N ERROR". By "lead N KEY TTL" it campaigns, and tells "leads
// N TOKEN", and when that is over "resigns N ERROR".
func serveAsChild(addr string) {
	manager, err := redislock.NewLockManager(redis.NewClient(&redis.Options{Addr: addr}), redislock.WithDeadlockTimeout(ChildDeadlockTimeout))
	if err != nil {
		panic(err)
	}
	locks := make(map[string]*redislock.Lock)
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		words := strings.Fields(lines.Text())
		name := words[1]
		switch words[0] {
		case "lock":
			ttl, _ := time.ParseDuration(words[3])
			l := manager.Lock(ctx, words[2], ttl)
			locks[name] = l
			go func() {
				if r := l.Wait(); r.Err != nil {
					fmt.Println("failed", name, r.Err)
					return
				}
				fmt.Println("held", name, l.Token())
				<-l.Done()
				fmt.Println("done", name, l.Err())
			}()
		case "lead":
			ttl, _ := time.ParseDuration(words[3])
			go manager.Lead(ctx, words[2], ttl, func(ctx context.Context) error {
				fmt.Println("leads", name, redislock.FromContext(ctx).Token())
				<-ctx.Done()
				fmt.Println("resigns", name, context.Cause(ctx))
				return nil
			})
		case "unlock":
			fmt.Println("released", name, locks[name].Unlock())
		default:
			ChildCommands[words[0]](manager, words[1:])
		}
	}
}

// A Child is a process that locks.
type Child struct {
	t    *testing.T
	cmd  *exec.Cmd
	in   io.Writer
	Said chan string
}

func NewChild(t *testing.T, server *redistest.Server) *Child {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "REDISLOCK_TEST_CHILD="+server.Addr)
	cmd.Stderr = os.Stderr
	platform.EndWithParent(cmd, syscall.SIGKILL)
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	c := &Child{t: t, cmd: cmd, in: in, Said: make(chan string, 100)}
	go func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			c.Said <- lines.Text()
		}
	}()
	t.Cleanup(c.Kill)
	return c
}

func (c *Child) Tell(format string, args ...any) {
	c.t.Helper()
	_, err := fmt.Fprintf(c.in, format+"\n", args...)
	require.NoError(c.t, err)
}

// AcquireShort has the child acquire, and reports whether it did so within the lease.
func (c *Child) AcquireShort(name, key string, ttl time.Duration) bool {
	c.t.Helper()
	c.Tell("lock %s %s %v", name, key, ttl)
	answer := c.Hear("")
	if !strings.HasPrefix(answer, "held "+name) {
		c.t.Log(answer) // which matters if it stays like that
		return false
	}
	return true
}

// Hear waits for the child to say something that begins so.
func (c *Child) Hear(beginning string) string {
	c.t.Helper()
	line, _ := c.HearBefore(nil, beginning)
	return line
}

// HearBefore likewise, or until something else has happened.
func (c *Child) HearBefore(other <-chan struct{}, beginning string) (line string, ok bool) {
	c.t.Helper()
	for timeout := time.After(Patience); ; {
		select {
		case line := <-c.Said:
			if strings.HasPrefix(line, beginning) {
				return line, true
			}
		case <-other:
			return "", false
		case <-timeout:
			Hangs(c.t, fmt.Sprintf("the child does not say %q", beginning))
		}
	}
}

// Kill is kill -9.
func (c *Child) Kill() {
	_ = c.cmd.Process.Kill()
	_ = c.cmd.Wait()
}

func (c *Child) Signal(s syscall.Signal) {
	c.t.Helper()
	require.NoError(c.t, c.cmd.Process.Signal(s))
}

// Stop puts the process to sleep.
func (c *Child) Stop() { redistest.Stop(c.t, c.cmd.Process) }
