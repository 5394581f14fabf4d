//go:build unix

package supervise

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redislock/redislock/cmd/redislock/internal/exit"
)

// A group is a command in a process group of its own, and the processes that it has started. Those that move to
// another process group are included only on Linux.
type group struct {
	id      int // the command's process ID
	cmd     *exec.Cmd
	exited  chan struct{} // closed when the command has exited; its children may still run
	family  family
	console *console // nil without a controlling terminal

	deadline    time.Time // when the guard kills the processes
	singleChild bool      // signals are forwarded to the command alone
	spared      bool      // end leaves the processes running

	victims []descendant // those that end has found running

	// wasSetsid is set before exited is closed. As the leader of a process group, setsid(1) forks, so the job itself
	// looks like a daemon.
	wasSetsid bool

	terminated   atomic.Bool // the process group was sent SIGTERM
	ending       atomic.Bool // end was called
	interrupted  atomic.Bool // a signal has ended the wait for what the command has left behind
	missedSIGINT atomic.Bool // SIGINT came after the command had exited

	stopSignal atomic.Int32 // the last signal that asked the job to end, as opposed to reload; 0 if none
}

// A family keeps track of a command's processes, as far as the system allows.
type family interface {
	list() []descendant // searches for them, which is slow if there are thousands of threads or processes
	killGroups()        // kills the process groups that are known without a search
	close()
	disown() // is close for processes that are to outlive this one
}

// startGroup starts the command with the descriptors of this process, once the guard knows that it has to be gone by
// the deadline.
func startGroup(argv, env []string, guard *watchman, deadline time.Time, warn func(error)) (*group, error) {
	path, err := exec.LookPath(argv[0])
	if err != nil {
		return nil, err
	}
	program, err := ownProgram()
	if err != nil {
		return nil, err
	}
	open, far, err := newGate()
	if err != nil {
		return nil, err
	}
	defer open.Close()
	cmd := &exec.Cmd{
		Path: program, Args: append([]string{gateName, path}, argv...),
		Env:   append(append(os.Environ(), env...), fmt.Sprintf("%s=%d", gateVariable, far.Fd())),
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, SysProcAttr: commandAttributes(),
	}
	err = cmd.Start()
	far.Close()
	if err != nil {
		return nil, err
	}
	g := &group{id: cmd.Process.Pid, cmd: cmd, exited: make(chan struct{}), deadline: deadline}
	g.family = trackDescendants(g.id, guard.cmd.Process.Pid)
	go func() { // returns when the command exits, which g.end ensures
		g.wasSetsid = nameAtExit(g.id) == "setsid"
		_ = cmd.Wait() // the outcome is in cmd.ProcessState
		close(g.exited)
	}()
	if err = guard.watch(g.id, deadline); err != nil {
		err = fmt.Errorf("the guard is gone: %w", err)
	} else if g.console, err = openConsole(program, g.id, warn); err != nil {
		err = fmt.Errorf("cannot share the terminal: %w", err)
	} else if err = pass(open); err != nil {
		err = &os.PathError{Op: "exec", Path: path, Err: err}
	}
	if err != nil {
		_ = g.end(0)
		_ = guard.rest()
		return nil, err
	}
	return g, nil
}

// ownProgram returns a path of this program. Linux has one even if an upgrade has removed the file during the wait.
func ownProgram() (string, error) {
	const running = "/proc/self/exe"
	program, err := os.Executable()
	if _, gone := os.Stat(program); gone != nil {
		if _, missing := os.Stat(running); missing == nil {
			return running, nil
		}
	}
	return program, err
}

// signal sends a signal to the command's process group, as a terminal or a shell would.
func (g *group) signal(sig syscall.Signal) error {
	if sig == syscall.SIGTERM {
		g.terminated.Store(true)
	}
	return kill(-g.id, sig)
}

// signalAll sends a signal to all processes, once each. If the command has died of a forwarded SIGTERM, as a wrapper
// script does, its process group gets no second one: many daemons would give up their orderly shutdown.
func (g *group) signalAll(sig syscall.Signal) (err error) {
	all := g.family.list()
	if sig == syscall.SIGTERM {
		g.victims = g.others(all)
	}
	if repeated := sig == syscall.SIGTERM && g.terminated.Load() && g.hasExited() && g.outcome().Signal == sig; !repeated {
		err = g.signal(sig)
	}
	for _, p := range all {
		if p.group != g.id || sig == syscall.SIGKILL { // which also reaches one that has just left the group
			if failed := kill(p.id, sig); err == nil {
				err = failed
			}
		}
	}
	return err
}

// others returns those of the listed processes that run, except for the command itself and the relay.
func (g *group) others(all []descendant) (others []descendant) {
	listed := false
	for _, p := range all {
		// An orphan's zombie has been reaped, so it does not explain why the group is not empty.
		listed = listed || p.group == g.id && !(p.zombie && p.orphan)
		if !p.zombie && p.id != g.id && !g.console.isRelay(p.id) {
			others = append(others, p)
		}
	}
	if !listed && !g.isEmpty() { // the system lists no processes, or the search has missed one
		others = append(others, descendant{group: g.id})
	}
	return others
}

// kill is kill(2), for which a process or group that is gone is no error.
func kill(id int, sig syscall.Signal) error {
	if err := syscall.Kill(id, sig); !errors.Is(err, syscall.ESRCH) {
		return err
	}
	return nil
}

// killedWithin is how long to wait for killed processes. They only finish the kernel operation in progress, such as a
// disk write. Some may linger as zombies if the process that inherits orphans is slow to reap them.
const killedWithin = time.Second

// pollGroupEvery is how often to look whether the processes are gone. A process is notified only when its own children exit.
const pollGroupEvery = 10 * time.Millisecond

// end terminates all processes with SIGTERM and, after grace, SIGKILL, unless they are spared. An error explains why some
// may be left, for example because they belong to another user.
func (g *group) end(grace time.Duration) (err error) {
	if g.spared {
		g.family.disown()
		return nil
	}
	g.ending.Store(true)
	defer g.family.close()
	defer g.console.close()
	g.console.dismiss(g.hasExited())
	deadline := time.Now().Add(grace)
	// The grace, and with it the lease, may end while one of the calls below is still searching for processes.
	killer := time.AfterFunc(grace, func() {
		_ = g.signal(syscall.SIGKILL)
		g.family.killGroups()
	})
	defer killer.Stop()
	if g.gone() {
		return nil
	}
	defer g.console.restoreModes() // one may be ended at a prompt for a password
	_ = g.signalAll(syscall.SIGTERM)
	_ = g.signalAll(syscall.SIGCONT) // a stopped process cannot handle SIGTERM
	for time.Now().Before(deadline) {
		if g.gone() {
			return nil
		}
		time.Sleep(min(pollGroupEvery, time.Until(deadline)))
	}
	for deadline = time.Now().Add(killedWithin); ; time.Sleep(5 * time.Millisecond) {
		err = g.signalAll(syscall.SIGKILL) // each time, since one may have been starting another
		if g.gone() {
			return nil
		}
		if time.Now().After(deadline) {
			return err
		}
	}
}

func (g *group) hasExited() bool {
	select {
	case <-g.exited:
		return true
	default:
		return false
	}
}

// succeeded reports whether the command has exited with 0.
func (g *group) succeeded() bool {
	if errors.Is(g.cmd.Process.Signal(syscall.Signal(0)), os.ErrProcessDone) {
		<-g.exited // others can see that the command is gone before its Wait has returned
	}
	return g.hasExited() && g.cmd.ProcessState.Success()
}

// gone reports whether all processes have exited.
func (g *group) gone() bool {
	if !g.hasExited() {
		return false
	}
	_, _ = syscall.Wait4(-g.id, nil, syscall.WNOHANG, nil) // orphans come to a subreaper, or to process 1
	return len(g.family.list()) == 0 && g.isEmpty()
}

// isEmpty reports whether no process is left in the command's process group.
func (g *group) isEmpty() bool { return errors.Is(syscall.Kill(-g.id, 0), syscall.ESRCH) }

// outcome returns the exit code of the command as a shell would report it, and the signal that ended it, if any.
func (g *group) outcome() *exit.Error {
	if status, ok := g.cmd.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return endedBy(status.Signal())
	}
	return &exit.Error{Code: g.cmd.ProcessState.ExitCode()}
}

func endedBy(sig syscall.Signal) *exit.Error {
	return &exit.Error{Code: exit.Signal + int(sig), Signal: sig}
}

// A descendant is a process that the command has started, directly or not.
type descendant struct {
	id, group int // id is 0 for the unknown members of a group
	name      string
	apart     bool // it is in another session than the command
	orphan    bool // its parent is this process
	zombie    bool
	step      bool // set by leftovers: see isStep
}

// namesOf omits the arguments of processes, which may contain secrets.
func namesOf(processes []descendant) string {
	var names []string
	for _, p := range processes {
		if p.id == 0 {
			names = append(names, fmt.Sprintf("process group %d", p.group))
		} else {
			names = append(names, fmt.Sprintf("%s (pid %d)", p.name, p.id))
		}
	}
	return strings.Join(names, ", ")
}
