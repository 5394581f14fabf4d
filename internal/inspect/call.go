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

// A Call is a command outside the lock traffic, such as reading the state of a key or publishing an identity. Calls use
// one connection to each server at a time, however many calls there are. A call must be idempotent, as it may run twice.
type Call struct {
	Args []any
	Done func(reply any, err error) // called once with the reply, with the mutex held; may be nil

	// Ctx, if not nil, is the context of a caller that waits for the call. While Ctx lasts, the call is retried after
	// transient errors (pipeline.IsTransient). Once Ctx has ended, the call is not sent, and fails with Ctx's error.
	Ctx context.Context

	refusals int    // how often the call was retried after a transient error
	script   string // the text of the script whose digest is in Args; empty if there is none
	sent     bool   // the call was sent, so its reply may be too old for a new query
	cmd      pipeline.Command
	queued   time.Time // when the call was given to its Runner
}

// Script returns a Call that runs the named script.
func Script(name string, keys []any, args ...any) *Call {
	return &Call{Args: slices.Concat(protocol.Eval(name, true), []any{len(keys)}, keys, args), script: protocol.TextOf(name)}
}

const (
	// maxAttempts is how many times a call is sent if its connection breaks.
	maxAttempts = 4

	// replyTimeout is how long a server may take to reply, unless the client's timeout is shorter.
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

// hasReply reports whether the server has replied to the last attempt. An error reply counts.
func (c *Call) hasReply() bool { return c.cmd.Err() == nil || protocol.IsErrorReply(c.cmd.Err()) }

func (c *Call) complete(reply any, err error) {
	if c.Done != nil {
		c.Done(reply, err)
	}
}

// dropCancelled fails the calls whose contexts have ended, and returns the others.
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

// fail makes err the outcome of a call. It uses a new command, as the client may still be using the previous one.
func (c *Call) fail(err error) {
	c.cmd = pipeline.NewCommand()
	c.cmd.SetErr(err)
}

// exchange sends calls with replyTimeout. Before go-redis 9.24, the changed timeout also hides the calls from the
// client's hooks; some calls contain owner values, which must not appear in traces. A call is retried if the connection
// was broken or leads to a replica, if Redis refused the connection, as during a password change, or after NOSCRIPT.
func (r *Runner) exchange(batch []*Call) {
	client := pipeline.WithTimeout(r.client, replyTimeout, 0)
	if batch = dropCancelled(batch); len(batch) == 0 {
		return
	}
	pipeline.Retry(context.Background(), r.client, func(int) error { return r.exec(client, batch) }, func(o pipeline.Outcome) (time.Duration, bool) {
		again, refused := r.handleReplies(batch, o)
		if refused {
			time.Sleep(pipeline.Backoff(o.Attempts)) // before dropCancelled, which then sees calls cancelled during the sleep
		}
		batch = dropCancelled(again)
		return 0, len(batch) > 0
	})
}

// handleReplies sets the error of each call after an attempt. It returns the calls to resend, and whether Redis has
// refused the connection.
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

// exec sends calls as one pipeline. If the client does not return in time, exec abandons the pipeline and returns
// errs.ErrNoAnswer. Each abandoned pipeline occupies a connection, so the timeout doubles with each one that still hangs.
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
