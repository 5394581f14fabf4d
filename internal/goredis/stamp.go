package goredis

import (
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// A Stamp records when a command is written to a connection. go-redis does not report the write, so the stamp replaces the
// command's last argument, and records the time at which go-redis encodes it. Only MarshalBinary records the time. Tracing
// and logging hooks also read and print the arguments, before there is a connection and after the reply.
//
// It prevents a slow dial from being taken for a silent server, and tells a request that may have run from one that was
// never sent. If go-redis encodes earlier, every request counts as written, which is safe but slow. If it encodes in another
// way, none does, and a lock that Redis has granted may be left to expire.
type Stamp struct {
	arg     any
	began   time.Time
	written atomic.Int64 // time from began to the last write, in ns; 0: not written yet

	cmd          redis.Cmder           // nil if the client writes the command at most once
	causesResend func(error) bool      // see WatchResends
	errAtWrite   atomic.Pointer[error] // the error that an earlier attempt had left in cmd when it was last written
}

// Attach puts the stamp in the place of a command's last argument. That must be a string or an integer, and not a key, as
// hooks may rely on keys being strings.
func (s *Stamp) Attach(args []any, began time.Time) {
	last := &args[len(args)-1]
	s.began, s.arg, *last = began, *last, s
}

// IsAttached reports whether Attach was called.
func (s *Stamp) IsAttached() bool { return s.arg != nil }

// MarkWritten makes a stamp that is not attached count as written from the start.
func (s *Stamp) MarkWritten() { s.written.Store(1) }

// WrittenAfter returns how long the command took to get a connection, or 0 if it has none yet.
func (s *Stamp) WrittenAfter() time.Duration { return time.Duration(s.written.Load()) }

// WatchResends is for a cluster client, which may write a command again while it still has the error of the attempt before.
// The stamp keeps that error for PredatesWrite, if causesResend accepts it.
func (s *Stamp) WatchResends(cmd redis.Cmder, causesResend func(error) bool) {
	s.cmd, s.causesResend = cmd, causesResend
}

// PredatesWrite reports whether the command had this very error before it was last written.
func (s *Stamp) PredatesWrite(err error) bool {
	earlier := s.errAtWrite.Load()
	return earlier != nil && errors.Is(err, *earlier)
}

// MarshalBinary is called by the client as it writes the command.
func (s *Stamp) MarshalBinary() ([]byte, error) {
	s.written.Store(max(1, int64(time.Since(s.began))))
	if s.cmd != nil && s.causesResend(s.cmd.Err()) {
		err := s.cmd.Err()
		s.errAtWrite.Store(&err)
	}
	switch arg := s.arg.(type) { // avoids fmt for the usual types, as this runs for every batch
	case string:
		return []byte(arg), nil
	case int64:
		return strconv.AppendInt(nil, arg, 10), nil
	}
	return s.MarshalText()
}

// MarshalText shows the argument to hooks that log JSON.
func (s *Stamp) MarshalText() ([]byte, error) { return fmt.Append(nil, s.arg), nil }

// String shows the argument to hooks that print it.
func (s *Stamp) String() string { return fmt.Sprint(s.arg) }
