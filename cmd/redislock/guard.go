//go:build unix

package main

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
)

// guardName is the name under which this program runs a second time, as the guard.
const guardName = "redislock-guard"

// guard kills the process group that its parent named last, as soon as the parent is gone for any reason. Nobody would
// renew the lock, and the command would keep running alongside the next holder. guard ignores signals, because stopping
// a service may send one to each of its processes.
func guard(in io.Reader) {
	signal.Ignore()
	group := 0
	for lines := bufio.NewScanner(in); lines.Scan(); {
		group, _ = strconv.Atoi(strings.TrimSpace(lines.Text()))
	}
	if group > 1 {
		_ = syscall.Kill(-group, syscall.SIGKILL)
	}
}

// A watchman is the guarded process's handle on the guard.
type watchman struct {
	cmd  *exec.Cmd
	tell *os.File // closes with this process, whatever ends it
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
	return &watchman{cmd, tell}, nil
}

// watch tells the guard which process group to kill; 0 means none.
func (w *watchman) watch(group int) error {
	_, err := fmt.Fprintln(w.tell, group)
	return err
}

func (w *watchman) stop() {
	_ = w.watch(0)
	_ = w.tell.Close()
	_ = w.cmd.Wait()
}
