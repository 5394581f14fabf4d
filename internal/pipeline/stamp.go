package pipeline

import (
	"fmt"
	"strconv"
	"sync/atomic"
	"time"
)

// A stamp records when a batch is written to a connection. Before that, a missing reply says nothing about the server.
// go-redis does not report the write, so the stamp replaces the last argument of the batch's first command, and records
// the time at which go-redis encodes it.
//
// Only MarshalBinary records the time. Tracing and logging hooks also read and print the arguments, before there is a
// connection and after the reply.
//
// Invariant: the replaced argument is a string or an integer, and not a key. Hooks may rely on keys being strings.
type stamp struct {
	arg     any
	began   time.Time
	written atomic.Int64 // time from began to the write, in ns; 0: not written yet
}

// setStamp substitutes a stamp for the last argument of the batch's first command. If that argument may be a key, the batch
// counts as written from the start.
func (b *Batch[R]) setStamp() {
	b.stamp = &stamp{began: b.Began}
	args := b.Cmds[0].Args()
	if mayEndWithKey(args) {
		b.stamp.written.Store(1)
		return
	}
	last := &args[len(args)-1]
	b.stamp.arg, *last = *last, b.stamp
}

// mayEndWithKey reports whether the last argument of one of the library's commands may be a key, or part of its name.
func mayEndWithKey(args []any) bool {
	if isScript(args) {
		keys, _ := args[2].(int)
		return len(args) == 3+keys
	}
	switch args[0] {
	case "get", "mget", "exists", "client":
		return true
	}
	return len(args) == 1
}

// writtenAfter returns how long the batch took to get a connection, or 0 if it has none yet.
func (s *stamp) writtenAfter() time.Duration { return time.Duration(s.written.Load()) }

// MarshalBinary is called by the client as it writes the command.
func (s *stamp) MarshalBinary() ([]byte, error) {
	s.written.Store(max(1, int64(time.Since(s.began))))
	switch arg := s.arg.(type) { // avoids fmt for the usual types, as this runs for every batch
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
