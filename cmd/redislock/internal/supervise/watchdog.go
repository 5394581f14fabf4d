//go:build unix

package supervise

import (
	"bufio"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/redislock/redislock"
)

// guardName is the name under which this program runs a second time, as the guard. The README calls it the watchdog.
const guardName = "redislock-guard"

// RunsVariable lists, in a command's environment, the runs of redislock that the command is inside of. A run is a
// process ID, a hyphen and a random text.
const RunsVariable = "REDISLOCK_RUNS"

// An order tells the guard which command to kill, and when. Group 0 means none.
type order struct {
	group int
	left  time.Duration
	run   string
}

// guard kills the command that its parent named last, as soon as the parent is gone for any reason, or has let the lease
// end because it is stopped. The command would keep running alongside the next holder. guard ignores signals, because
// stopping a service may send one to each of its processes.
func guard(in io.Reader) {
	signal.Ignore()
	renameGuard()
	parent := os.Getppid()
	orders := make(chan order)
	go func() {
		defer close(orders)
		for lines := bufio.NewScanner(in); lines.Scan(); {
			var o order
			_, _ = fmt.Sscan(lines.Text(), &o.group, &o.left, &o.run)
			orders <- o
		}
	}()
	var last order
	for open := true; open; {
		var due <-chan time.Time
		if last.group > 1 {
			due = time.After(last.left)
		}
		var next order
		select {
		case next, open = <-orders:
			if open {
				last = next
				continue
			}
		case <-due:
		}
		if last.group > 1 {
			killAbandoned(parent, last.group, last.run)
		}
		last = order{}
	}
}

// A watchman is the guarded process's handle on the guard.
type watchman struct {
	cmd  *exec.Cmd
	tell *os.File // closes with this process, whatever ends it
	run  string   // see RunsVariable
}

func startWatchman() (*watchman, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	in, tell, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer in.Close()
	cmd := &exec.Cmd{
		Path: program, Args: []string{guardName}, Dir: "/", Stdin: in,
		SysProcAttr: &syscall.SysProcAttr{Setpgid: true}, // out of reach of the terminal's Ctrl-C
	}
	if err := cmd.Start(); err != nil {
		tell.Close()
		return nil, err
	}
	return &watchman{cmd, tell, fmt.Sprintf("%d-%s", os.Getpid(), rand.Text())}, nil
}

// variable returns the RunsVariable for a command.
func (w *watchman) variable() string {
	return RunsVariable + "=" + strings.TrimSpace(os.Getenv(RunsVariable)+" "+w.run)
}

// IsOuter reports whether this process was started, directly or not, by the redislock that holds a lock. Host and process
// ID do not tell, as the containers of a pod may share both.
func IsOuter(holder redislock.Party) bool {
	return slices.Contains(strings.Fields(os.Getenv(RunsVariable)), holder.Note["run"])
}

// watch tells the guard which process group to kill, and when, unless it is told otherwise before.
func (w *watchman) watch(group int, deadline time.Time) error {
	_ = w.tell.SetWriteDeadline(time.Now().Add(time.Second)) // a guard that is stopped lets the pipe fill up
	_, err := fmt.Fprintln(w.tell, group, int64(time.Until(deadline)), w.run)
	return err
}

// rest tells the guard that no command runs.
func (w *watchman) rest() error { return w.watch(0, time.Now()) }

func (w *watchman) stop() {
	_ = w.rest()
	_ = w.tell.Close()
	_ = w.cmd.Process.Kill() // it has nothing left to do, and may be stopped
	_ = w.cmd.Wait()
}
