//go:build unix

package main

import (
	"errors"
	"fmt"
	"syscall"

	"github.com/redislock/redislock"
)

// These are redislock's own exit codes, as opposed to the command's. The first six are the closest matches in
// sysexits.h; 126 to 128 follow the convention of shells.
const (
	codeUsage       = 64
	codeUnreachable = 69
	codeUnfinished  = 70 // the command succeeded, but a step that it left behind had to be terminated
	codeOutput      = 74
	codeNotAcquired = 75
	codeLost        = 76
	codeCannotRun   = 126
	codeNotFound    = 127
	codeSignal      = 128 // plus the signal's number
	codeUnhealthy   = 1   // doctor found a problem
)

// An exit ends the process with a code. If err is nil, nothing is printed.
type exit struct {
	code   int
	err    error
	signal syscall.Signal // which ended the command or the wait, if any
	dies   bool           // this process got that signal too, and is to die of it
	usual  bool           // it is no fault, so --quiet prints nothing
}

func (e *exit) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

func (e *exit) Unwrap() error { return e.err }

// usage returns the exit for a mistake on the command line.
func usage(format string, args ...any) *exit {
	return &exit{code: codeUsage, err: fmt.Errorf(format, args...)}
}

// reasonOf returns an error of the library without the names of the call and the key.
func reasonOf(err error) error {
	if e, ok := errors.AsType[*redislock.Error](err); ok {
		return e.Err
	}
	return err
}
