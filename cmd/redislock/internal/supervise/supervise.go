//go:build unix

// Package supervise runs a job's processes, and ensures that none outlives the lock, except for those that leftovers.go
// spares. group.go manages those processes, watchdog.go kills them if this process is killed, gate.go delays their start
// until the watchdog runs, signals.go forwards signals to them, and console.go shares the terminal with them.
package supervise

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
)

// A Job is a command that may run only while a lock is held.
type Job struct {
	Argv   []string
	TTL    time.Duration
	Grace  time.Duration // time from SIGTERM to SIGKILL
	Finish time.Duration // time for what a successful command leaves behind to end by itself

	SingleChild bool // signals are forwarded to the command alone
	Spares      bool // what a successful command has detached is left running

	signals *Switchboard
	guard   *watchman
	warn    func(error)
	explain func(format string, args ...any) // prints only on a terminal
}

// LookUp fails if the command cannot be found.
func (j *Job) LookUp() error {
	_, err := exec.LookPath(j.Argv[0])
	if failed, ok := errors.AsType[*exec.Error](err); ok && errors.Is(err, exec.ErrNotFound) && strings.Contains(failed.Name, " ") {
		return &exit.Error{Code: exit.NotFound, Err: errors.New("the command was not found, and its name has a space: leave out the quotes, or use -c")}
	}
	return notStarted(err)
}

// Begin starts the guard, and opens a switchboard, whose context it returns. Unless it fails, the caller must call End.
func (j *Job) Begin(parent context.Context, p *output.Printer) (ctx context.Context, signals *Switchboard, err error) {
	if j.guard, err = startWatchman(); err != nil {
		return nil, nil, &exit.Error{Code: exit.CannotRun, Err: fmt.Errorf("cannot start the guard: %w", err)}
	}
	// A log that has lost its reader must neither end the process nor change its exit code, so SIGPIPE is caught until
	// the process ends.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	ctx, j.signals = OpenSwitchboard(parent, p, withCommand...)
	j.warn, j.explain = p.Warn, p.Explain
	go j.reapOrphans(ctx)
	return ctx, j.signals, nil
}

// End closes the switchboard, and stops the guard.
func (j *Job) End() {
	j.signals.Close()
	j.guard.stop()
}

// RunID returns the name of this run in RunsVariable. The job must have begun.
func (j *Job) RunID() string { return j.guard.run }

// RunHelper reports whether this process was started as one of a job's helpers, and if so does that work first.
func RunHelper() bool {
	switch os.Args[0] {
	case guardName:
		guard(os.Stdin)
	case gateName:
		gate(os.Args[1], os.Args[2:])
	case relayName:
		relay(os.Stdin, os.Stdout)
	default:
		return false
	}
	return true
}

// Shell runs the text of -c, and scripts without #!.
const Shell = "/bin/sh"

// notStarted gives the reason why a command cannot start its exit code.
func notStarted(err error) error {
	if err == nil {
		return nil
	}
	if failed, ok := errors.AsType[*os.PathError](err); ok && failed.Op == "exec" && errors.Is(err, fs.ErrNotExist) {
		err = missingInterpreter(failed.Path, err)
	}
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return &exit.Error{Code: exit.NotFound, Err: err}
	}
	return &exit.Error{Code: exit.CannotRun, Err: err}
}

// missingInterpreter explains why the kernel says of a script that it does not exist.
func missingInterpreter(path string, err error) error {
	file, failed := os.Open(path)
	if failed != nil {
		return err
	}
	defer file.Close()
	line, _ := bufio.NewReader(file).ReadSlice('\n')
	switch first := string(line); {
	case !strings.HasPrefix(first, "#!"):
		return err
	case strings.HasSuffix(first, "\r\n"):
		return fmt.Errorf("%w: the script has Windows line endings (CRLF); convert it with dos2unix", err)
	}
	return fmt.Errorf("%w: the interpreter in the script's #! line is missing", err)
}

// ErrTermOver means that the command was terminated because the lock was lost, or about to be lost.
var ErrTermOver = errors.New("the command was terminated")

// Run runs the command while the lock is held, and returns an exit with its code, or
// ErrTermOver.
//
// Invariant: when the lease expires by this process's clock, none of the command's processes is left but spared daemons,
// because the lock may have a new holder from then on. They are therefore told to exit one grace period earlier, even though
// a renewal might still succeed. If the key was taken away early, the grace period starts when this process learns of that.
func (j *Job) Run(lock *redislock.Lock) error {
	deadline := lock.ValidUntil()
	g, err := j.signals.connect(func() (*group, error) {
		env := []string{"REDISLOCK_KEY=" + lock.Key(), "REDISLOCK_TOKEN=" + strconv.FormatInt(lock.Token(), 10), j.guard.variable()}
		g, err := startGroup(j.Argv, env, j.guard, deadline, j.warn)
		if err != nil {
			return nil, notStarted(err)
		}
		g.singleChild = j.SingleChild
		return g, nil
	})
	if err != nil && !j.signals.wasAsked() && !time.Now().Before(deadline) {
		return fmt.Errorf("%w: the lease on %s ran out while it was starting", ErrTermOver, output.Quoted(lock.Key()))
	}
	if err != nil {
		return err
	}
	lost := j.await(lock, g)
	var lostLater bool
	var cutShort *exit.Error
	switch {
	case lost:
	case g.succeeded():
		lostLater, cutShort = j.awaitLeftovers(lock, g)
	case g.failed():
		lostLater, _ = j.awaitLeftovers(lock, g) // a logger has yet to write why; the exit code stays the command's
	}
	grace := j.Grace
	if lost || lostLater {
		grace = max(0, min(grace, time.Until(lock.ValidUntil()))) // none, if this process was stopped for long
	}
	_ = j.guard.watch(g.id, lock.ValidUntil())
	ended := g.end(grace) // includes leftover processes, which would run on without the lock
	_ = j.guard.rest()
	j.signals.disconnect()
	if cutShort == nil && len(g.victims) > 0 { // otherwise they are named there
		j.warn(fmt.Errorf("the command's other processes were terminated: %s", namesOf(g.victims)))
	}
	if ended != nil {
		ended = fmt.Errorf("cannot terminate all processes of the command (group %d), which may go on without the lock: %w", g.id, ended)
	}
	switch cause := lock.Err(); {
	case !lost:
		outcome := cmp.Or(cutShort, g.outcome())
		outcome.Err = errors.Join(outcome.Err, ended)
		if g.missedSIGINT.Load() && g.console != nil {
			// A shell takes any other end to mean that the command has handled Ctrl-C, and goes on with its script.
			outcome.Code, outcome.Signal = exit.Signal+int(syscall.SIGINT), syscall.SIGINT
		}
		return outcome
	case ended != nil:
		return &exit.Error{Code: exit.Lost, Err: ended} // starting a second copy alongside it would be even worse
	case cause != nil:
		return fmt.Errorf("%w: %s: %w", ErrTermOver, output.Quoted(lock.Key()), exit.ReasonOf(cause))
	}
	return fmt.Errorf("%w: the lease on %s could not be renewed in time", ErrTermOver, output.Quoted(lock.Key()))
}

// await waits until the command has exited or must be terminated, and reports whether the lock is the reason.
func (j *Job) await(lock *redislock.Lock, g *group) (lost bool) {
	for {
		select {
		case <-g.exited:
			return g.outcome().Signal == syscall.SIGKILL && !time.Now().Before(g.deadline) // by the guard
		case <-lock.Done():
			return true
		case <-time.After(min(time.Until(lock.ValidUntil())-j.Grace, j.TTL/12)):
		}
		if !j.followLease(lock, g) {
			return true
		}
	}
}

// followLease keeps the guard's deadline in step with the lease. It reports false once the processes must be terminated.
func (j *Job) followLease(lock *redislock.Lock, g *group) bool {
	until := lock.ValidUntil()
	if time.Until(until) <= j.Grace || !time.Now().Before(g.deadline) {
		return false
	}
	if !until.Equal(g.deadline) {
		g.deadline = until
		_ = j.guard.watch(g.id, until) // without a guard, this process still ends the command
	}
	return true
}
