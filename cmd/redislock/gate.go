//go:build unix

package main

import (
	"errors"
	"io"
	"os"
	"syscall"
)

// gateName is the name under which this program runs in the child process before it executes the command.
const gateName = "redislock-gate"

// gateFile is the far end of a gate: the first of exec.Cmd's ExtraFiles.
const gateFile = 3

// gate executes the command as soon as the parent confirms that the guard is watching this process. If the parent is
// gone, nobody renews the lock, so the command never starts. If exec fails, gate sends back the error number.
func gate(path string, argv []string) {
	syscall.CloseOnExec(gateFile)
	told := os.NewFile(gateFile, "gate")
	if _, err := told.Read(make([]byte, 1)); err != nil {
		os.Exit(codeLost)
	}
	var number syscall.Errno
	errors.As(syscall.Exec(path, argv, os.Environ()), &number)
	_, _ = told.Write([]byte{byte(number)})
	os.Exit(codeCannotRun)
}

// newGate returns the two ends of a socket that connects this process to the waiting child.
func newGate() (near, far *os.File, err error) {
	syscall.ForkLock.RLock() // nobody else may inherit them
	defer syscall.ForkLock.RUnlock()
	ends, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, nil, err
	}
	for _, end := range ends {
		syscall.CloseOnExec(end)
	}
	return os.NewFile(uintptr(ends[0]), "gate"), os.NewFile(uintptr(ends[1]), "gate"), nil
}

// pass lets the command start, and returns an error if it cannot.
func pass(near *os.File) error {
	if _, err := near.Write([]byte{1}); err != nil {
		return err
	}
	answer := make([]byte, 1)
	if n, err := near.Read(answer); n == 0 && errors.Is(err, io.EOF) {
		return nil // the far end was closed because the command has started
	} else if err != nil {
		return err
	}
	return syscall.Errno(answer[0])
}
