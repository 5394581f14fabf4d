//go:build unix

package supervise

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"syscall"

	"github.com/redislock/redislock/cmd/redislock/internal/exit"
)

// gateName is the name under which this program runs in the child process before it executes the command.
const gateName = "redislock-gate"

// gateVariable tells the child which descriptor is the far end of the gate. No number is fixed, because any may be
// in use: make's job server and systemd's sockets begin at 3.
const gateVariable = "REDISLOCK_GATE"

// gate executes the command as soon as the parent confirms that the guard is watching this process. If the parent is
// gone, nobody renews the lock, so the command never starts. If exec fails, gate sends back the error number.
func gate(path string, argv []string) {
	descriptor, err := strconv.Atoi(os.Getenv(gateVariable))
	if err != nil {
		fmt.Fprintf(os.Stderr, "redislock: the command was not started, because %s names no descriptor\n", gateVariable)
		os.Exit(exit.CannotRun)
	}
	_ = os.Unsetenv(gateVariable)
	if os.Getenv("LISTEN_PID") == strconv.Itoa(os.Getppid()) { // systemd names the process that its sockets are for
		_ = os.Setenv("LISTEN_PID", strconv.Itoa(os.Getpid()))
	}
	syscall.CloseOnExec(descriptor)
	told := os.NewFile(uintptr(descriptor), "gate")
	if _, err := told.Read(make([]byte, 1)); err != nil {
		os.Exit(exit.Lost)
	}
	var number syscall.Errno
	errors.As(syscall.Exec(path, argv, os.Environ()), &number)
	if number == syscall.ENOEXEC { // a file without #! is a shell script, as for execvp(3)
		_ = syscall.Exec(Shell, append([]string{"sh", "--", path}, argv[1:]...), os.Environ())
	}
	_, _ = told.Write([]byte{byte(number)})
	os.Exit(exit.CannotRun)
}

// newGate returns the two ends of a socket that connects this process to the waiting child. Any child inherits the far
// end, so the caller closes it before it starts another.
func newGate() (near, far *os.File, err error) {
	ends, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, nil, err
	}
	syscall.CloseOnExec(ends[0])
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
