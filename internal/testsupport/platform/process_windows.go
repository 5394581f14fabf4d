package platform

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"
)

var errNoStop = fmt.Errorf("%w: Windows has no signal that stops a process", errors.ErrUnsupported)

// EndWithParent does nothing on this system: the command outlives a test that crashes.
func EndWithParent(*exec.Cmd, syscall.Signal) {}

// Stop is not supported on this system.
func Stop(*os.Process) error { return errNoStop }

// Continue is not supported on this system.
func Continue(*os.Process) error { return errNoStop }

// CPUTime returns the processor time that this process has used.
func CPUTime() (time.Duration, error) {
	self, err := syscall.GetCurrentProcess()
	if err != nil {
		return 0, err
	}
	var created, exited, kernel, user syscall.Filetime
	err = syscall.GetProcessTimes(self, &created, &exited, &kernel, &user)
	return duration(kernel) + duration(user), err
}

// duration converts a span of time. Filetime.Nanoseconds would take it for a date.
func duration(t syscall.Filetime) time.Duration {
	return time.Duration(int64(t.HighDateTime)<<32|int64(t.LowDateTime)) * 100 * time.Nanosecond
}
