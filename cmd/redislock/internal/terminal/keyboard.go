//go:build unix

// Package terminal reads keys from the terminal, and has the requests for its modes, which differ between systems.
package terminal

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"golang.org/x/sys/unix"
)

// UntilQ returns a context that ends, with the exit code 0, when q is pressed, and a function that restores the
// terminal. Ctrl-C keeps working. It does nothing unless standard input is the terminal and this job has it.
func UntilQ(parent context.Context) (context.Context, func()) {
	in := int(os.Stdin.Fd())
	before, err := unix.IoctlGetTermios(in, GetTermios)
	if err != nil || Foreground(os.Stdin) != syscall.Getpgrp() {
		return parent, func() {}
	}
	keys := *before
	keys.Lflag &^= unix.ICANON | unix.ECHO
	keys.Cc[unix.VMIN], keys.Cc[unix.VTIME] = 1, 0
	signal.Ignore(syscall.SIGTSTP) // Ctrl-Z would leave the shell a terminal without echo or cursor
	if unix.IoctlSetTermios(in, SetTermios, &keys) != nil {
		return parent, func() {}
	}
	ctx, stop := context.WithCancelCause(parent)
	go func() { // it ends with the process, if nobody presses q
		for key := make([]byte, 1); ; {
			if _, err := os.Stdin.Read(key); err != nil {
				return
			}
			if key[0] == 'q' || key[0] == 'Q' {
				stop(&exit.Error{})
				return
			}
		}
	}()
	return ctx, func() {
		stop(nil)
		_ = unix.IoctlSetTermios(in, SetTermios, before)
	}
}

// Foreground returns the foreground process group of a terminal, or 0.
func Foreground(f *os.File) int {
	group, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCGPGRP)
	if err != nil {
		return 0
	}
	return group
}
