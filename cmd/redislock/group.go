//go:build unix

package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A group is a command and all processes that it has started, except those that have moved to their own process group
// or session.
type group struct {
	id       int // the command's process ID
	cmd      *exec.Cmd
	exited   chan struct{} // closed when the command has exited; its children may still run
	terminal bool          // the group is in the terminal's foreground
}

// startGroup starts the command with the standard streams of this process, once the guard watches its group.
//
// If the command has the terminal to itself, it gets the foreground, so that it can read input and receive Ctrl-C. In a
// pipeline, other programs, such as a pager, may need to read from the terminal.
func startGroup(argv, env []string, guard *watchman) (*group, error) {
	path, err := exec.LookPath(argv[0])
	if err != nil {
		return nil, err
	}
	open, far, err := newGate()
	if err != nil {
		return nil, err
	}
	defer open.Close()
	defer far.Close()
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := &exec.Cmd{
		Path: program, Args: append([]string{gateName, path}, argv...), Env: append(os.Environ(), env...),
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, ExtraFiles: []*os.File{far},
	}
	g := &group{cmd: cmd, exited: make(chan struct{}), terminal: inForeground(os.Stdin) && inForeground(os.Stdout)}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Foreground: g.terminal, Ctty: int(os.Stdin.Fd())}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	g.id = cmd.Process.Pid
	go func() { // returns when the command exits, which g.end ensures
		_ = cmd.Wait() // the outcome is in cmd.ProcessState
		close(g.exited)
	}()
	if err := guard.watch(g.id); err != nil {
		_ = g.end(0)
		return nil, fmt.Errorf("the guard is gone: %w", err)
	}
	far.Close()
	if err := pass(open); err != nil {
		_ = g.end(0)
		return nil, &os.PathError{Op: "exec", Path: path, Err: err}
	}
	return g, nil
}

func inForeground(f *os.File) bool {
	foreground, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCGPGRP)
	return err == nil && foreground == syscall.Getpgrp()
}

// signal sends a signal to each process of the group. An empty group is not an error.
func (g *group) signal(sig syscall.Signal) error {
	err := syscall.Kill(-g.id, sig)
	if errors.Is(err, syscall.ESRCH) {
		return nil
	}
	return err
}

// killedWithin is how long to wait for killed processes. They only finish the kernel operation in progress, such as a
// disk write. Some may linger as zombies if process 1, which inherits orphans, is slow to reap them.
const killedWithin = time.Second

// end terminates all processes of the group with SIGTERM and, after grace, SIGKILL. An error explains why some may be
// left, for example because they belong to another user.
func (g *group) end(grace time.Duration) error {
	err := g.signal(syscall.SIGTERM)
	_ = g.signal(syscall.SIGCONT) // a stopped process cannot handle SIGTERM
	if !g.goneWithin(grace) {
		if err = g.signal(syscall.SIGKILL); err == nil {
			g.goneWithin(killedWithin)
		}
	}
	if g.terminal {
		// A background process that takes back the foreground is stopped unless it ignores SIGTTOU.
		signal.Ignore(syscall.SIGTTOU)
		_ = unix.IoctlSetPointerInt(int(os.Stdin.Fd()), unix.TIOCSPGRP, syscall.Getpgrp())
		signal.Reset(syscall.SIGTTOU)
	}
	return err
}

// goneWithin waits up to d for all processes of the group to exit, and reports whether they did. It polls, because a
// process is notified only when its own children exit.
func (g *group) goneWithin(d time.Duration) bool {
	deadline := time.After(d)
	select {
	case <-g.exited:
	case <-deadline:
		return false
	}
	pause := time.NewTicker(5 * time.Millisecond)
	defer pause.Stop()
	for {
		// As process 1 of a container, this process inherits orphans and has to reap them.
		_, _ = syscall.Wait4(-g.id, nil, syscall.WNOHANG, nil)
		if errors.Is(syscall.Kill(-g.id, 0), syscall.ESRCH) {
			return true
		}
		select {
		case <-pause.C:
		case <-deadline:
			return false
		}
	}
}

// code returns the exit code of the finished command as a shell would report it.
func (g *group) code() int {
	if status, ok := g.cmd.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return codeSignal + int(status.Signal())
	}
	return g.cmd.ProcessState.ExitCode()
}
