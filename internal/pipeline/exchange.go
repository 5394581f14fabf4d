package pipeline

import (
	"cmp"
	"context"
	"errors"
	"net"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

// This file gives commands to go-redis. No other code does, except for subscriptions. Its functions are called without
// the mutex.

// A wire is the memory that one sending goroutine reuses from batch to batch.
type wire struct {
	pipes [2]redis.Pipeliner // for Server.client and for Server.node
	keys  []any              // the first key of each command, before the client's hooks saw it
}

// exchange sends a batch as one pipeline, and leaves a reply or an error in each of its commands. The commands must not
// be sent again, as a hook may have changed them.
func (s *Server[R]) exchange(b *Batch[R], w *wire) {
	client, pipe := s.client, &w.pipes[0]
	if s.node != nil && !b.FollowsRedirect {
		client, pipe = s.node, &w.pipes[1]
	}
	if bounded := withTimeout(client, b.Wait); bounded != nil {
		*pipe = nil // a copy of the client lacks the hooks that are added later, so it serves one batch only
		client, pipe = bounded, new(redis.Pipeliner)
	}
	if _, reusable := (*pipe).(*redis.Pipeline); !reusable {
		*pipe = client.Pipeline()
	}
	w.recordKeys(b.Cmds)
	connections := s.staleConns.lastCount.Load()
	_ = (*pipe).BatchProcess(b.ctx, b.Cmds...)
	_, err := (*pipe).Exec(b.ctx)
	if err != nil {
		b.StaleConn = s.staleConns.isStale(s.direct(), connections, err)
		b.settleErrors(err)
		b.spreadLoss()
	}
	b.fillBlanks()
	if protocol.Classify(err) == protocol.ClientClosed {
		doubtClosed(b.ctx, client, b.Cmds)
	}
	err = b.Cmds[0].Err()
	b.answered = err == nil || protocol.IsErrorReply(err)
	w.failRewritten(b.Cmds)
}

// settleErrors leaves in each command of a failed pipeline the error that applies to it, given the pipeline's error.
func (b *Batch[R]) settleErrors(err error) {
	for _, cmd := range b.Cmds {
		switch c := cmd.(Command); {
		case protocol.IsComplete(c.Val()) && !protocol.IsErrorReply(c.Err()):
			c.SetErr(nil) // the connection failed half-way, and the client set its error on the answered commands too
		case c.Err() == nil && c.Val() == nil:
			c.SetErr(protocol.MarkSetupError(err)) // the client does not set a setup error on the commands
		case !b.WasWritten():
			c.SetErr(protocol.MarkSetupError(c.Err())) // go-redis 9.24 and later set a setup error on the commands
		default:
			c.SetErr(protocol.RedactArgs(c.Err()))
		}
	}
}

// spreadLoss gives the error of a lost reply to the later commands that seem not to have run. A cluster client sent the
// commands again after a redirection or a failed dial, Redis ran them, and the connection broke. The client then leaves
// the first attempt's error in each command behind the one that it was reading.
func (b *Batch[R]) spreadLoss() {
	var lost error
	for _, cmd := range b.Cmds {
		switch protocol.Classify(cmd.Err()) {
		case protocol.Unanswered:
			lost = cmd.Err()
		case protocol.Redirected, protocol.Unsent:
			cmd.SetErr(cmp.Or(lost, cmd.Err()))
		}
	}
}

var errRefusedByHook = errors.New("a hook of the client did not let the request through")

// fillBlanks gives an error to the commands that have neither a reply nor an error, and would pass for successes. A hook
// has cleared redis.Nil, or has refused the batch: before 9.22, a cluster client drops the error of a node's hook.
func (b *Batch[R]) fillBlanks() {
	for _, cmd := range b.Cmds {
		switch c := cmd.(Command); {
		case c.Err() != nil || c.Val() != nil:
		case b.WasWritten():
			c.SetErr(redis.Nil)
		default:
			c.SetErr(errRefusedByHook)
		}
	}
}

var errClosedInHandshake = &net.OpError{Op: "dial", Err: errors.New("the client closed the connection during its handshake")}

// doubtClosed checks a client's claim that it is closed, which would end all locks of the manager. From 9.24 on, go-redis
// gives the same error if a failover closes a connection during its handshake. In both cases nothing was sent.
func doubtClosed(ctx context.Context, client redis.UniversalClient, cmds []redis.Cmder) {
	pipe := client.Pipeline()
	_ = pipe.Process(ctx, newScoutCommand())
	if _, err := pipe.Exec(ctx); protocol.Classify(err) == protocol.ClientClosed {
		return
	}
	for _, cmd := range cmds {
		if protocol.Classify(cmd.Err()) == protocol.ClientClosed {
			cmd.SetErr(errClosedInHandshake)
		}
	}
}

// DeleteIfEqual deletes a key if it has the given value, without a script, and reports whether it did. It uses WATCH,
// which cannot be part of a pipeline.
func DeleteIfEqual(client redis.UniversalClient, key, value string) (deleted bool, err error) {
	if bounded := withTimeout(client, 0); bounded != nil {
		client = bounded
	}
	return Within(context.Background(), ReplyTimeout, func(ctx context.Context) (bool, error) {
		equal := false
		err := client.Watch(ctx, func(tx *redis.Tx) error {
			found, err := tx.Get(ctx, key).Result()
			equal = err == nil && found == value
			if equal {
				_, err = tx.TxPipelined(ctx, func(pipe redis.Pipeliner) error { return pipe.Del(ctx, key).Err() })
			}
			return err
		}, key)
		return equal && err == nil, err
	})
}

// A Command is a redis.Cmd that the client sends only once. Retries are left to the User, which has to know that an
// attempt failed.
type Command struct{ *redis.Cmd }

// NoRetry prevents the client from retrying the command.
func (Command) NoRetry() bool { return true }

// NewCommand returns a command that was not sent yet.
func NewCommand(args ...any) Command {
	return Command{redis.NewCmd(context.Background(), args...)}
}
