package inspect

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// A Call is a command that usually changes no lock: it asks for the state of a key, or publishes an identity.
// Calls are sent separately from lock traffic, over one connection to each server at a time, however many there are.
// They may run twice.
type Call struct {
	Args []any
	Done func(reply any, err error) // called once with the reply, with the mutex held; may be nil

	// Ctx, unless it is nil, is the context of a caller that waits for the call. The call is not sent once that has
	// ended, and fails with its error. Until then it is sent again if Redis refuses it for the moment: see pipeline.IsTransient.
	Ctx context.Context

	refusals int    // how often it was put off
	script   string // the text of the script whose digest is in Args; empty if there is none
	sent     bool   // already sent, so the reply may be too old for a new question
	cmd      pipeline.Command
	queued   time.Time // when it was given to its Runner
}

// Script returns the call of a script.
func Script(name string, keys []any, args ...any) *Call {
	return &Call{Args: slices.Concat(protocol.Eval(name, true), []any{len(keys)}, keys, args), script: protocol.TextOf(name)}
}

const (
	// maxAttempts is how many times a call is sent if its connection breaks.
	maxAttempts = 4

	// callTime is how long a server may take to reply, unless the client's time-out is shorter.
	replyTimeout = time.Second
)

// key returns the key or channel by which a cluster client chooses the server, or "".
func (c *Call) key() (key string) {
	at := 1
	if c.script != "" {
		at = 3
	}
	if at < len(c.Args) {
		key, _ = c.Args[at].(string)
	}
	return key
}

// hasReply reports whether the server has answered the last attempt, if only with an error.
func (c *Call) hasReply() bool { return c.cmd.Err() == nil || protocol.IsErrorReply(c.cmd.Err()) }

func (c *Call) complete(reply any, err error) {
	if c.Done != nil {
		c.Done(reply, err)
	}
}

// dropCancelled returns the calls whose contexts last, and fails the others.
func dropCancelled(calls []*Call) (rest []*Call) {
	for _, c := range calls {
		if c.Ctx == nil || c.Ctx.Err() == nil {
			rest = append(rest, c)
			continue
		}
		c.fail(errs.FromContext(c.Ctx, nil))
	}
	return rest
}

// fail makes err the outcome of a call. It leaves the last command alone, which the client may still have.
func (c *Call) fail(err error) {
	c.cmd = pipeline.NewCommand()
	c.cmd.SetErr(err)
}

// exchange sends calls through the client, with their own time-out. Before go-redis 9.24, that also hides them from
// the client's hooks; some contain owner values, which must not appear in traces. It retries a call if the
// connection had already broken or leads to a replica, if Redis refused to serve the connection, as during a password
// change, or if the server does not know the script.
func (r *Runner) exchange(batch []*Call) {
	client := pipeline.WithTimeout(r.client, replyTimeout, 0)
	if batch = dropCancelled(batch); len(batch) == 0 {
		return
	}
	pipeline.Retry(context.Background(), r.client, func(int) error { return r.exec(client, batch) }, func(o pipeline.Outcome) (time.Duration, bool) {
		again, refused := r.handleReplies(batch, o)
		if refused {
			time.Sleep(pipeline.Backoff(o.Attempts)) // here, as contexts that end meanwhile count
		}
		batch = dropCancelled(again)
		return 0, len(batch) > 0
	})
}

// handleReplies gives each call of an attempt its error. It returns those to send again, and whether Redis has refused to
// serve the connection.
func (r *Runner) handleReplies(batch []*Call, o pipeline.Outcome) (again []*Call, refused bool) {
	for _, c := range batch {
		if errors.Is(o.Err, errs.ErrNoAnswer) {
			c.fail(o.Err)
			continue
		}
		err := c.cmd.Err()
		if err == nil && c.cmd.Val() == nil {
			err = o.Err // without a connection, the client sets no error on the commands
		}
		c.cmd.SetErr(protocol.RedactArgs(err))
		f := protocol.Classify(err)
		if f == protocol.NoScript && c.Args[0] == "evalsha" {
			c.Args[0], c.Args[1] = "eval", c.script
			again = append(again, c)
		} else if pipeline.MayBeStaleConn(err) && o.Attempts < maxAttempts && r.inspector.base.Quit.Err() == nil {
			again = append(again, c)
		} else if f == protocol.Unsent && protocol.IsErrorReply(err) && o.Attempts < maxAttempts {
			refused, again = true, append(again, c)
		}
	}
	return again, refused
}

// exec sends calls as one pipeline. It leaves that behind if the client does not end it, and returns
// errs.ErrNoAnswer. Each such pipeline occupies a connection, so the wait doubles with each one that has not returned.
func (r *Runner) exec(client redis.UniversalClient, batch []*Call) error {
	pipe := client.Pipeline()
	for _, c := range batch {
		c.cmd = pipeline.NewCommand(c.Args...)
		_ = pipe.Process(r.inspector.base.Quit, c.cmd)
	}
	hanging := r.inFlight.Add(1) - 1
	_, err := pipeline.Call(context.Background(), pipeline.Policy{Timeout: pipeline.CallTimeout << hanging}, func(context.Context) ([]redis.Cmder, error) {
		defer r.inFlight.Add(-1)
		return pipe.Exec(r.inspector.base.Quit)
	})
	return err
}
