package pipeline

import (
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

// A stamp records when a command is written to a connection. Before that, a missing reply says nothing about the server.
// go-redis does not report the write, so the stamp replaces the command's last argument, and records the time at which
// go-redis encodes it.
//
// Only MarshalBinary records the time. Tracing and logging hooks also read and print the arguments, before there is a
// connection and after the reply.
//
// Invariant: the replaced argument is a string or an integer, and not a key. Hooks may rely on keys being strings.
type stamp struct {
	arg     any
	began   time.Time
	written atomic.Int64 // time from began to the last write, in ns; 0: not written yet

	cmd        redis.Cmder           // nil if the client writes the command at most once
	errAtWrite atomic.Pointer[error] // the error that an earlier attempt had left in cmd when it was last written
}

// setStamps gives a batch its stamps. The client of one server writes a batch once and in one piece, so the first
// command's stamp stands for all. A cluster client divides the batch among nodes and resends parts of it, so each
// command needs its own.
//
// A command whose last argument may be a key gets none, which is safe as such commands only read. If it is the first, the
// batch counts as written from the start.
func (s *Server[R]) setStamps(b *Batch[R]) {
	cmds := b.Cmds
	_, oneServer := s.clientFor(b).(interface{ Options() *redis.Options })
	if oneServer {
		cmds = cmds[:1]
	}
	b.stamps = make([]stamp, len(cmds))
	for i, cmd := range cmds {
		st, args := &b.stamps[i], cmd.Args()
		if mayEndWithKey(args) {
			continue
		}
		last := &args[len(args)-1]
		st.began, st.arg, *last = b.Began, *last, st
		if !oneServer {
			st.cmd = cmd
		}
	}
	if b.stamps[0].arg == nil {
		b.stamps[0].written.Store(1)
	}
}

// stampOf returns the stamp that stands for a command of the batch: its own, or else the first.
func (b *Batch[R]) stampOf(i int) *stamp {
	if i < len(b.stamps) && b.stamps[i].arg != nil {
		return &b.stamps[i]
	}
	return &b.stamps[0]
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

// writtenAfter returns how long the command took to get a connection, or 0 if it has none yet.
func (s *stamp) writtenAfter() time.Duration { return time.Duration(s.written.Load()) }

// predatesWrite reports whether the command had this very error before it was last written.
func (s *stamp) predatesWrite(err error) bool {
	earlier := s.errAtWrite.Load()
	return earlier != nil && errors.Is(err, *earlier)
}

// MarshalBinary is called by the client as it writes the command.
func (s *stamp) MarshalBinary() ([]byte, error) {
	s.written.Store(max(1, int64(time.Since(s.began))))
	if s.cmd != nil && causesResend(s.cmd.Err()) {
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

// causesResend reports whether a cluster client may resend a command after this error. If a hook encodes the
// arguments after such a reply, the command counts as unanswered, which is safe.
func causesResend(err error) bool {
	f := protocol.Classify(err)
	return !f.Succeeded() && f != protocol.NoScript
}

// MarshalText shows the argument to hooks that log JSON.
func (s *stamp) MarshalText() ([]byte, error) { return fmt.Append(nil, s.arg), nil }

// String shows the argument to hooks that print it.
func (s *stamp) String() string { return fmt.Sprint(s.arg) }
