package pipeline

import (
	"fmt"
	"strconv"
	"sync/atomic"
	"time"
)

// A stamp notes when a batch is written to a connection. Until then the server cannot have it, and its silence means
// nothing. go-redis does not report that moment, so the stamp takes the place of the last argument of the batch's first
// command, and is told by being encoded.
//
// Only encoding counts. Hooks that trace or log read and print the arguments too, before there is a connection and after
// the reply.
//
// Invariant: that argument is a string or an integer, and is no key. Hooks may rely on keys being strings.
type stamp struct {
	arg     any
	began   time.Time
	written atomic.Int64 // time from began to the write, in ns; 0: not written yet
}

// replaceLastArg puts the stamp in the place of the last of a command's arguments.
func (s *stamp) replaceLastArg(args []any) {
	last := &args[len(args)-1]
	s.arg, *last = *last, s
}

// writtenAfter returns how long the batch took to get a connection, or 0 if it has none yet.
func (s *stamp) writtenAfter() time.Duration { return time.Duration(s.written.Load()) }

// MarshalBinary is called by the client as it writes the command.
func (s *stamp) MarshalBinary() ([]byte, error) {
	s.written.Store(max(1, int64(time.Since(s.began))))
	switch arg := s.arg.(type) { // the usual types do without fmt, as every batch comes here
	case string:
		return []byte(arg), nil
	case int64:
		return strconv.AppendInt(nil, arg, 10), nil
	}
	return s.MarshalText()
}

// MarshalText shows the argument to hooks that log JSON.
func (s *stamp) MarshalText() ([]byte, error) { return fmt.Append(nil, s.arg), nil }

// String shows the argument to hooks that print it.
func (s *stamp) String() string { return fmt.Sprint(s.arg) }
