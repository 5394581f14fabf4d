package pipeline

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/protocol"
)

// A Policy says how Call makes one call of the client outside the batches. The zero Policy makes one attempt, in the
// caller's goroutine. Each setting works on the result of those above it.
type Policy struct {
	// Resend, unless it is nil, is the client that the call uses, and says that the request is safe to run twice. It is
	// sent up to maxResend times, in about 0.1 s, if the connection breaks or Redis cannot serve it yet or not on this
	// connection, as while a password is being changed.
	Resend redis.UniversalClient

	// RetryTransientFor is for how long the call is repeated while Redis refuses it for the moment: see IsTransient.
	RetryTransientFor time.Duration

	// Within, unless it is 0, is when Call returns errs.ErrNoAnswer at the latest. It also returns when its context
	// ends. The call is then left behind, so it may change nothing that its caller uses. A context alone would not do, as
	// go-redis heeds none while it reads by default, and WithTimeout can shorten the time-outs of a *redis.Client only.
	Timeout time.Duration

	// JoinedBy, unless it is nil, is the manager whose Close waits for a call that was left behind. Call returns
	// errs.ErrClosed once that is closed, and starts nothing if the context has ended. It needs Within.
	JoinedBy *base.Base
}

const maxResend = 5

// Call returns the result of f, which calls the client. f gets ctx, shortened to p.Within. The caller does not hold the
// mutex.
func Call[T any](ctx context.Context, p Policy, f func(context.Context) (T, error)) (T, error) {
	if p.Timeout == 0 {
		return retryTransient(ctx, p, f)
	}
	bounded, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	var v, none T
	var err error
	var quit <-chan struct{}
	done := make(chan struct{})
	run := func() {
		defer close(done)
		v, err = retryTransient(bounded, p, f)
	}
	switch {
	case p.JoinedBy == nil:
		go run()
	case ctx.Err() != nil:
		return none, errs.FromContext(ctx, nil)
	case startJoined(p.JoinedBy, run):
		quit = p.JoinedBy.Quit.Done()
	default:
		return none, errs.ErrClosed
	}
	select {
	case <-done:
		if err == nil || !errs.HasEnded(bounded) {
			return v, err
		}
	case <-bounded.Done():
	case <-quit:
		return none, errs.ErrClosed
	}
	if errs.HasEnded(ctx) {
		return none, errs.FromContext(ctx, nil)
	}
	return none, errs.NoAnswerWithin(p.Timeout)
}

// startJoined starts f in a goroutine that Close waits for, and reports whether it was not too late for that.
func startJoined(b *base.Base, f func()) bool {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	if !b.Closed() {
		b.Running.Go(f)
	}
	return !b.Closed()
}

// retryTransient carries out p.RetryTransientFor, and returns the last result.
func retryTransient[T any](ctx context.Context, p Policy, f func(context.Context) (T, error)) (v T, err error) {
	if p.RetryTransientFor == 0 {
		return resend(ctx, p, f)
	}
	waiting, cancel := context.WithTimeout(ctx, p.RetryTransientFor)
	defer cancel()
	Retry(waiting, nil, func(int) error {
		v, err = resend(ctx, p, f)
		return err
	}, func(o Outcome) (time.Duration, bool) { return o.Backoff(), IsTransient(err) })
	return v, err
}

// resend carries out p.Resend, and returns the last result.
func resend[T any](ctx context.Context, p Policy, f func(context.Context) (T, error)) (v T, err error) {
	if p.Resend == nil {
		return f(ctx)
	}
	Retry(context.Background(), p.Resend, func(int) error { // these pauses are short, and f reports the end of ctx
		v, err = f(ctx)
		return err
	}, func(o Outcome) (time.Duration, bool) {
		retryable := MayBeStaleConn(err) || protocol.IsErrorReply(err) && !protocol.Classify(err).Settled()
		return o.Backoff(), retryable && ctx.Err() == nil && o.Attempts < maxResend
	})
	return v, err
}

// IsTransient reports whether Redis has refused a request only for the moment: the key's slot is moving, the cluster is
// electing a master, or the server is loading its data.
func IsTransient(err error) bool {
	f := protocol.Classify(err)
	return f == protocol.Recovering || f == protocol.Redirected
}

// Send sends one command outside the batches, once: the caller has to know if a copy may still be under way. A
// connection gets patience to answer, or less if the client's time-out is shorter. The caller does not hold the mutex.
func Send(client redis.UniversalClient, timeout time.Duration, args []any) (any, error) {
	timeout = max(timeout, time.Millisecond)
	client, cmd := WithTimeout(client, timeout, 0), NewCommand(args...)
	var p Policy
	if _, ok := client.(*redis.Client); !ok {
		// The time-outs of a cluster's or a wrapped client cannot be changed, so the call is left behind. It gets twice the
		// time, as it may have to make a connection first.
		p.Timeout = 2 * timeout
	}
	v, err := Call(context.Background(), p, func(ctx context.Context) (any, error) {
		_ = client.Process(ctx, cmd)
		return cmd.Result()
	})
	if p.Timeout > 0 && errors.Is(err, context.DeadlineExceeded) {
		return nil, errs.NoAnswerWithin(p.Timeout)
	}
	return v, err
}

// Script calls send, which sends a script's digest if known is true, and else its text. If Redis does not know the
// digest, nothing has run: Script clears known, for later attempts too, and calls send again.
func Script[T any](known *bool, send func(known bool) (T, error)) (T, error) {
	v, err := send(*known)
	if *known && protocol.Classify(err) == protocol.NoScript {
		*known = false
		return send(false)
	}
	return v, err
}
