package once

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
)

// A Call has the arguments of the public Once.
type Call[T any] struct {
	Name string
	TTL  time.Duration
	Opts []lock.LockOption
	Get  func(context.Context) (value T, found bool, err error)
	Load func(context.Context) (T, error)

	NewLock func() (l *lock.Lock, public any) // returns an empty lock, and the public package's wrapper of it
}

// Do returns the call's value, and loads it if nobody else does.
func Do[T any](ctx context.Context, ls *Lines, call Call[T]) (value T, err error) {
	timeout, err := ls.table.ParseOnce(ctx, call.Name, call.TTL, call.Opts)
	if err == nil && (call.Get == nil || call.Load == nil) {
		err = errs.Invalid("get or load is nil")
	}
	if err != nil {
		return value, ls.table.NewError(lock.CallOnce, ls.table.KeyOf(call.Name), err)
	}
	c := caller[T]{Call: call, waiter: waiter{lines: ls, name: call.Name, ttl: call.TTL, timeout: timeout}}
	if value, found, err := c.look(ctx); found || err != nil {
		return value, err
	}
	c.join()
	defer c.leave()
	value, err = c.awaitOrLoad(ctx)
	if err != nil && c.looksBeforeFailing(ctx, err) {
		if stored, found, err := c.look(ctx); found && err == nil {
			return stored, nil
		}
	}
	return value, err
}

// A caller is a call in progress.
type caller[T any] struct {
	Call[T]
	waiter
	hasOwnResult bool // its own get or load has decided the call
}

// inLoad is a key in the context of get and load, so that a nested call does not wait for itself.
type inLoad struct {
	lines *Lines
	key   string
}

// look calls get without the lock.
func (c *caller[T]) look(ctx context.Context) (value T, found bool, err error) {
	c.looked = c.lines.clock.Load()
	value, found, err = c.Get(lock.Parallel(ctx))
	return value, found, errs.FromFunction(err)
}

// awaitOrLoad waits for the manager's other callers until the value is there, or this caller may request the key.
func (c *caller[T]) awaitOrLoad(ctx context.Context) (none T, _ error) {
	if !c.hasTurn && ctx.Value(inLoad{c.lines, c.line.key}) != nil { // it would wait for its own end, and gets ErrReentrant instead
		return c.loadLocked(ctx)
	}
	for {
		n := c.lines.newsOf(c.line)
		if err := c.sharedError(ctx, n); err != nil {
			return none, err
		}
		if c.looksAfter(n) {
			if value, found, err := c.look(ctx); found || err != nil {
				if c.hasOwnResult = true; c.hasTurn && err == nil {
					c.lines.announceValue(c.line, true)
				}
				return value, err
			}
		}
		requests, err := c.await(ctx, n)
		if err != nil {
			return none, err
		}
		if requests {
			return c.loadLocked(ctx)
		}
	}
}

// looksBeforeFailing reports whether the caller calls get once more, instead of returning err. It does not always do so: if
// get reads from a frozen Redis, each caller would wait for another timeout.
func (c *caller[T]) looksBeforeFailing(ctx context.Context, err error) bool {
	if c.hasOwnResult || ctx.Err() != nil {
		return false
	}
	if n := c.lines.newsOf(c.line); max(n.loaded.at, n.found.at, c.line.valueBefore) > c.looked {
		return true
	}
	// The key may be taken by other processes that only read the value.
	return c.hasTimedOut() && errors.Is(err, errs.ErrNotAcquired) && !errors.Is(err, errs.ErrUnavailable)
}

// loadLocked gets the value, or else loads it, while it holds the lock.
func (c *caller[T]) loadLocked(ctx context.Context) (value T, err error) {
	l, public := c.NewLock()
	var r *request
	if c.hasTurn {
		r = c.lines.beginRequest(c.line)
		defer func() {
			c.failTurn(nil, false) // after a panic
			close(r.ended)
		}()
	}
	c.lines.table.Start(context.WithValue(ctx, inLoad{c.lines, c.line.key}, true), l, lock.CallOnce, c.Name, c.TTL, c.lockOptions())
	if r != nil {
		r.lock.Store(l)
	}
	if err := l.WaitOrRelease(); err != nil {
		c.failTurn(err, !errs.HasEnded(ctx) && !c.hasTimedOut() && !errors.Is(err, errs.ErrLost)) // after a loss, the waiters try for themselves
		return value, err
	}
	c.hasOwnResult = true
	outcome := l.Run(public, func(ctx context.Context) error { // it tells the waiters before the release, which a silent Redis holds up
		var found bool
		if value, found, err = c.Get(ctx); !found && err == nil {
			value, err = c.Load(ctx)
			if err != nil && errs.HasEnded(ctx) && errors.Is(ctx.Err(), context.DeadlineExceeded) {
				l.ReportLoadPastDeadline()
			}
		}
		if err != nil {
			c.failTurn(errs.FromFunction(err), !errs.HasEnded(ctx))
			return err
		}
		c.lines.announceValue(c.line, found)
		c.passTurn()
		return nil
	})
	if err == nil {
		return value, nil // the value exists, whatever has happened to the lock
	}
	return value, outcome
}

// lockOptions returns the options with which the caller requests the key.
func (c *caller[T]) lockOptions() []lock.LockOption {
	var left time.Duration
	inAll := c.timeout
	if inAll > 0 {
		left = max(c.timeLeft(), time.Millisecond)
	}
	return []lock.LockOption{func(o *lock.LockOptions) error {
		o.Renew, o.MaxHold, o.Wait, o.WaitInAll = true, math.MaxInt64, left, inAll
		return nil
	}}
}
