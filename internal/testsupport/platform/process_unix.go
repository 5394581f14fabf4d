//go:build unix

package platform

import (
	"errors"
	"os"
	"syscall"
	"time"
)

// Stop sends SIGSTOP, and returns when the process has stopped.
func Stop(process *os.Process) error {
	if err := process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	for range 5000 {
		if stopped, err := isStopped(process.Pid); stopped || err != nil {
			return err
		}
		time.Sleep(time.Millisecond)
	}
	return errors.New("the process does not stop")
}

// Continue lets a process run again after [Stop].
func Continue(process *os.Process) error { return process.Signal(syscall.SIGCONT) }

// CPUTime returns the processor time that this process has used.
func CPUTime() (time.Duration, error) {
	var usage syscall.Rusage
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()), err
}
