//go:build unix

// Package exit has the exit codes of redislock, and the error that carries one to the end of the process.
package exit

import (
	"errors"
	"fmt"
	"syscall"

	"github.com/redislock/redislock"
)

// These are redislock's own exit codes, as opposed to the command's. The first six are the closest matches in
// sysexits.h; 126 to 128 follow the convention of shells.
const (
	Usage       = 64
	Unreachable = 69
	Unfinished  = 70 // the command succeeded, but a step that it left behind had to be terminated
	Output      = 74
	NotAcquired = 75
	Lost        = 76
	CannotRun   = 126
	NotFound    = 127
	Signal      = 128 // plus the signal's number
	Unhealthy   = 1   // doctor found a problem
)

// An Error ends the process with a code. If Err is nil, nothing is printed.
type Error struct {
	Code   int
	Err    error
	Signal syscall.Signal // which ended the command or the wait, if any
	Dies   bool           // this process got that signal too, and is to die of it
	Usual  bool           // it is no fault, so --quiet prints nothing
}

func (e *Error) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("exit code %d", e.Code)
	}
	return e.Err.Error()
}

func (e *Error) Unwrap() error { return e.Err }

// Usagef returns the exit for a mistake on the command line.
func Usagef(format string, args ...any) *Error {
	return &Error{Code: Usage, Err: fmt.Errorf(format, args...)}
}

// ReasonOf returns an error of the library without the names of the call and the key.
func ReasonOf(err error) error {
	if e, ok := errors.AsType[*redislock.Error](err); ok {
		return e.Err
	}
	return err
}
