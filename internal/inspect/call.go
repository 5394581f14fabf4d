package inspect

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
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
	// ended, and fails with its error. Until then it is sent again if Redis refuses it for the moment: see pipeline.WillPass.
	Ctx context.Context

	refusals int    // how often it was put off
	script   string // the text of the script whose digest is in Args; empty if there is none
	sent     bool   // already sent, so the reply may be too old for a new question
	cmd      pipeline.Command
}

// Script returns the call of a script.
func Script(name string, keys []any, args ...any) *Call {
	return &Call{Args: slices.Concat(protocol.Eval(name, true), []any{len(keys)}, keys, args), script: protocol.TextOf(name)}
}

// A Runner runs the calls for one server, or for a whole cluster. It is guarded by the mutex.
type Runner struct {
	inspector *Inspector
	client    redis.UniversalClient
	pending   []*Call
	running   bool
	calls     atomic.Int32 // pipelines that have not returned; not guarded by the mutex
}

const (
	// maxCalls is how many calls go out together.
	maxCalls = 200

	// maxAttempts is how many times a call is sent if its connection breaks.
	maxAttempts = 4

	// callTime is how long a server may take to reply, unless the client's time-out is shorter.
	callTime = time.Second
)

// Send schedules a call to run once the caller releases the mutex with Exit. Done may be called before Send
// returns.
func (r *Runner) Send(e *Call) {
	if r.inspector.isClosed() {
		e.answered(nil, errs.ErrClosed)
		return
	}
	r.pending = append(r.pending, e)
	if !r.running {
		r.running = true
		r.inspector.base.Running.Add(1)
		r.inspector.base.Mu.Later(func() { go r.run() })
	}
}

func (e *Call) answered(reply any, err error) {
	if e.Done != nil {
		e.Done(reply, err)
	}
}

// run runs calls until there are none. It is started by Send.
func (r *Runner) run() {
	d := r.inspector
	defer d.base.Running.Done()
	for {
		d.base.Mu.Lock()
		if d.isClosed() || len(r.pending) == 0 {
			left := r.pending
			r.pending, r.running = nil, false
			for _, e := range left {
				e.answered(nil, errs.ErrClosed)
			}
			d.base.Mu.Exit()
			return
		}
		n := min(len(r.pending), maxCalls)
		batch := r.pending[:n:n]
		r.pending = r.pending[n:]
		for _, e := range batch {
			e.sent = true
		}
		d.base.Mu.Unlock()

		r.exchange(batch)
		d.base.Mu.Lock()
		for _, e := range batch {
			if e.Ctx != nil && pipeline.WillPass(e.cmd.Err()) {
				r.sendLater(e)
			} else {
				e.answered(e.cmd.Val(), e.cmd.Err())
			}
		}
		d.base.Mu.Exit()
	}
}

// sendLater sends a call again after a pause, which holds up no other.
func (r *Runner) sendLater(e *Call) {
	r.inspector.base.Mu.After(pipeline.Backoff(e.refusals), func() {
		e.refusals++
		r.Send(e)
	})
}

// wanted returns the calls whose contexts last, and fails the others.
func wanted(calls []*Call) (rest []*Call) {
	for _, e := range calls {
		if e.Ctx == nil || e.Ctx.Err() == nil {
			rest = append(rest, e)
			continue
		}
		e.fail(errs.OfContext(e.Ctx, nil))
	}
	return rest
}

// fail makes err the outcome of a call. It leaves the last command alone, which the client may still have.
func (e *Call) fail(err error) {
	e.cmd = pipeline.NewCommand()
	e.cmd.SetErr(err)
}

// exchange sends calls through the client, with their own time-out. Before go-redis 9.24, that also hides them from
// the client's hooks; some contain owner values, which must not appear in traces. It retries a call if the
// connection had already broken or leads to a replica, if Redis refused to serve the connection, as during a password
// change, or if the server does not know the script.
func (r *Runner) exchange(batch []*Call) {
	client := pipeline.Patient(r.client, callTime, 0)
	if batch = wanted(batch); len(batch) == 0 {
		return
	}
	pipeline.Retry(context.Background(), r.client, func(int) error { return r.exec(client, batch) }, func(o pipeline.Outcome) (time.Duration, bool) {
		again, refused := r.takeIn(batch, o)
		if refused {
			time.Sleep(pipeline.Backoff(o.Attempts)) // here, as contexts that end meanwhile count
		}
		batch = wanted(again)
		return 0, len(batch) > 0
	})
}

// takeIn gives each call of an attempt its error. It returns those to send again, and whether Redis has refused to
// serve the connection.
func (r *Runner) takeIn(batch []*Call, o pipeline.Outcome) (again []*Call, refused bool) {
	for _, e := range batch {
		if errors.Is(o.Err, errs.ErrNoAnswer) {
			e.fail(o.Err)
			continue
		}
		err := e.cmd.Err()
		if err == nil && e.cmd.Val() == nil {
			err = o.Err // without a connection, the client sets no error on the commands
		}
		e.cmd.SetErr(protocol.WithoutRequest(err))
		f := protocol.Classify(err)
		if f == protocol.NoScript && e.Args[0] == "evalsha" {
			e.Args[0], e.Args[1] = "eval", e.script
			again = append(again, e)
		} else if pipeline.MayBeOld(err) && o.Attempts < maxAttempts && r.inspector.base.Quit.Err() == nil {
			again = append(again, e)
		} else if f == protocol.Unsent && protocol.IsAnswer(err) && o.Attempts < maxAttempts {
			refused, again = true, append(again, e)
		}
	}
	return again, refused
}

// exec sends calls as one pipeline. It leaves that behind if the client does not end it, and returns
// errs.ErrNoAnswer. Each such pipeline occupies a connection, so the wait doubles with each one that has not returned.
func (r *Runner) exec(client redis.UniversalClient, batch []*Call) error {
	pipe := client.Pipeline()
	for _, e := range batch {
		e.cmd = pipeline.NewCommand(e.Args...)
		_ = pipe.Process(r.inspector.base.Quit, e.cmd)
	}
	hanging := r.calls.Add(1) - 1
	_, err := pipeline.Call(context.Background(), pipeline.Policy{Within: pipeline.MaxCallTime << hanging}, func(context.Context) ([]redis.Cmder, error) {
		defer r.calls.Add(-1)
		return pipe.Exec(r.inspector.base.Quit)
	})
	return err
}
