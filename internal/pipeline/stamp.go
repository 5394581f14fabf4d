package pipeline

import (
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/protocol"
)

// setStamps gives a batch its stamps, which record when it is written. Before that, a missing reply says nothing about the
// server. The client of one server writes a batch once and in one piece, so the first command's stamp stands for all. A
// cluster client divides the batch among nodes and resends parts of it, so each command needs its own.
//
// A command whose last argument may be a key gets none, which is safe as such commands only read. If it is the first, the
// batch counts as written from the start.
func (s *Server[R]) setStamps(b *Batch[R]) {
	cmds := b.Cmds
	_, oneServer := s.clientFor(b).(interface{ Options() *redis.Options })
	if oneServer {
		cmds = cmds[:1]
	}
	b.stamps = make([]goredis.Stamp, len(cmds))
	for i, cmd := range cmds {
		st, args := &b.stamps[i], cmd.Args()
		if mayEndWithKey(args) {
			continue
		}
		st.Attach(args, b.Began)
		if !oneServer {
			st.WatchResends(cmd, causesResend)
		}
	}
	if !b.stamps[0].IsAttached() {
		b.stamps[0].MarkWritten()
	}
}

// stampOf returns the stamp that stands for a command of the batch: its own, or else the first.
func (b *Batch[R]) stampOf(i int) *goredis.Stamp {
	if i < len(b.stamps) && b.stamps[i].IsAttached() {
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

// causesResend reports whether a cluster client may resend a command after this error. If a hook encodes the
// arguments after such a reply, the command counts as unanswered, which is safe.
func causesResend(err error) bool {
	f := protocol.Classify(err)
	return !f.Succeeded() && f != protocol.NoScript
}
