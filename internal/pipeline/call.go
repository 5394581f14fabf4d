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

// A Policy configures the retries and the timeout of Call. The zero Policy makes one attempt, in the caller's goroutine.
// The settings nest: each attempt under RetryTransientFor includes the resends of Resend, and Timeout bounds the total.
type Policy struct {
	// Resend, if not nil, is the client that the call uses, and declares the request idempotent. The request is sent up
	// to maxResendAttempts times, in about 0.1 s, if the connection breaks, or if Redis cannot serve it yet or on this
	// connection, as during a password change.
	Resend redis.UniversalClient

	// RetryTransientFor is how long the call is retried after transient errors: see IsTransient.
	RetryTransientFor time.Duration

	// Timeout, if not 0, makes Call return when its context ends, or with errs.ErrNoAnswer after this time. The abandoned
	// function keeps running, so it must not change anything that the caller uses. A context alone is not enough: by
	// default go-redis ignores it while reading, and WithTimeout works only for a *redis.Client.
	Timeout time.Duration

	// JoinedBy, if not nil, is the manager whose Close waits for an abandoned function. Call returns errs.ErrClosed once
	// that manager is closed, and starts nothing if the context has ended. JoinedBy requires a Timeout.
	JoinedBy *base.Base
}

const maxResendAttempts = 5

// Call runs f, which uses a Redis client outside the batches, under the given policy. f gets ctx, limited to p.Timeout.
// The caller does not hold the mutex.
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

// startJoined starts f in a goroutine that Close waits for. If the manager is closed, it starts nothing and returns
// false.
func startJoined(b *base.Base, f func()) bool {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	if !b.Closed() {
		b.Running.Go(f)
	}
	return !b.Closed()
}

// retryTransient implements Policy.RetryTransientFor, and returns the last result.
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

// resend implements Policy.Resend, and returns the last result.
func resend[T any](ctx context.Context, p Policy, f func(context.Context) (T, error)) (v T, err error) {
	if p.Resend == nil {
		return f(ctx)
	}
	Retry(context.Background(), p.Resend, func(int) error { // the pauses are short, and f reports the end of ctx
		v, err = f(ctx)
		return err
	}, func(o Outcome) (time.Duration, bool) {
		retryable := MayBeStaleConn(err) || protocol.IsErrorReply(err) && !protocol.Classify(err).Settled()
		return o.Backoff(), retryable && ctx.Err() == nil && o.Attempts < maxResendAttempts
	})
	return v, err
}

// IsTransient reports whether Redis has refused a request temporarily: the key's slot is moving, the cluster is electing
// a master, or the server is loading its data.
func IsTransient(err error) bool {
	f := protocol.Classify(err)
	return f == protocol.Recovering || f == protocol.Redirected
}

// Send sends one command outside the batches. It never retries, because the caller has to know whether a copy may still
// be in flight. It waits for timeout, or for the client's own timeout if that is shorter. The caller does not hold the
// mutex.
func Send(client redis.UniversalClient, timeout time.Duration, args []any) (any, error) {
	timeout = max(timeout, time.Millisecond)
	client, cmd := WithTimeout(client, timeout, 0), NewCommand(args...)
	var p Policy
	if _, ok := client.(*redis.Client); !ok {
		// The timeouts of a cluster client or a wrapped client cannot be changed, so the call is abandoned instead. It
		// gets twice the time, as it may have to connect first.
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

// Script runs a script through send, which sends the digest if known is true, and otherwise the text. After NOSCRIPT
// nothing has run, so Script clears known, which also affects later attempts, and calls send again.
func Script[T any](known *bool, send func(known bool) (T, error)) (T, error) {
	v, err := send(*known)
	if *known && protocol.Classify(err) == protocol.NoScript {
		*known = false
		return send(false)
	}
	return v, err
}
