package harness

import (
	"context"
	"encoding"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

// Tracing returns a hook that reads and prints arguments before and after a pipeline, as redisotel and loggers do. It
// also checks that keys are strings, which such hooks may rely on. Every bubble has it: no promise may depend on a
// client being without hooks.
func Tracing(t *testing.T) PipelineHook {
	read := func(cmds []redis.Cmder) {
		args := cmds[0].Args()
		_ = fmt.Sprint(args[len(args)-1])
		var keys []any
		switch cmds[0].Name() {
		case "eval", "evalsha":
			keys = args[3 : 3+args[2].(int)]
		case "set", "incrby":
			keys = args[1:2]
		}
		for _, key := range keys {
			if _, ok := key.(string); !ok {
				t.Errorf("the key %v of %s is a %T", key, cmds[0].Name(), key)
			}
		}
	}
	return func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		read(cmds)
		defer read(cmds)
		return next(ctx, cmds)
	}
}

// AsIfWritten encodes the arguments of a pipeline, as the client does once it has a connection.
func AsIfWritten(cmds []redis.Cmder) {
	for _, cmd := range cmds {
		for _, arg := range cmd.Args() {
			if m, ok := arg.(encoding.BinaryMarshaler); ok {
				_, _ = m.MarshalBinary()
			}
		}
	}
}

// MeteredClient is what programs do that count their commands: the client is not seen any more.
type MeteredClient struct{ redis.UniversalClient }

func FailAll(cmds []redis.Cmder, err error) error {
	for _, cmd := range cmds {
		cmd.SetErr(err)
	}
	return err
}

const (
	OutOfMemory = "OOM command not allowed when used memory > 'maxmemory'."
	ReadOnly    = "READONLY You can't write against a read only replica."
)

// A PipelineHook stands between the client and Redis where pipelines pass, which
// is how the library sends all that has to do with locks.
type PipelineHook func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error

func (PipelineHook) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (PipelineHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }
func (h PipelineHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if isListing(cmds) || isHookTest(cmds) {
			return next(ctx, cmds)
		}
		return h(ctx, cmds, next)
	}
}

// A ListingHook is a PipelineHook that sees the listing too.
type ListingHook struct{ PipelineHook }

func (h ListingHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error { return h.PipelineHook(ctx, cmds, next) }
}

// A Gate is a hook of clients: while it is shut, no request of the library gets through.
type Gate struct{ way sync.RWMutex }

func (g *Gate) Pass(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
	if !IsGreeting(cmds) {
		g.way.RLock()
		//lint:ignore SA2001 it waits until the gate is open, and has nothing to do meanwhile
		g.way.RUnlock()
	}
	return next(ctx, cmds)
}

// Shut closes the gate until open is called, or the test ends.
func (g *Gate) Shut(t *testing.T) (open func()) {
	g.way.Lock()
	open = sync.OnceFunc(g.way.Unlock)
	t.Cleanup(open)
	return open
}

// Joins refuses joins of a manager, and counts those that acquire.lua refuses because they came too early.
type Joins struct {
	ToRefuse atomic.Int64 // how many more
	Early    atomic.Int64
}

func WatchJoins(b *Bubble) *Joins {
	j := new(Joins)
	b.AddHook(PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		var passed []redis.Cmder
		for _, cmd := range cmds {
			if IsJoin(cmd) && j.ToRefuse.Add(-1) >= 0 {
				AsIfWritten(cmds)
				cmd.SetErr(ErrorReply("LOADING Redis is loading the dataset in memory"))
			} else {
				passed = append(passed, cmd)
			}
		}
		if len(passed) == 0 {
			return nil
		}
		err := next(ctx, passed)
		for _, cmd := range passed {
			if protocol.IsJoinOutOfOrder(cmd.Err()) {
				j.Early.Add(1)
			}
		}
		return err
	}))
	return j
}

// An ErrorReply is an error as Redis answers it.
type ErrorReply string

func (e ErrorReply) Error() string { return string(e) }
func (ErrorReply) RedisError()     {}

// ImitateWait returns a hook that answers the WAIT at the end of a pipeline with the result of confirmed, which may block.
func ImitateWait(confirmed func() (replicas int64)) redis.Hook {
	return PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		wait := cmds[len(cmds)-1]
		if wait.Name() != "wait" {
			return next(ctx, cmds)
		}
		err := next(ctx, cmds[:len(cmds)-1])
		wait.(interface{ SetVal(any) }).SetVal(confirmed())
		return err
	})
}
