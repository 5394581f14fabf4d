package calls

import (
	"slices"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// A Waiter says who waits for a call.
type Waiter uint8

// The waiters of a call.
const (
	Nobody Waiter = iota // bookkeeping, which may be dropped
	Caller               // a caller of this manager or another: the call goes first, and is retried while it is wanted
	Lease                // a held lease: the call waits for no other, and is sent once even after Close
)

// An Overlap says what happens to a call whose connection has gone silent, so that an attempt may still run.
type Overlap uint8

// The kinds of overlap.
const (
	FirstReply Overlap = iota // another attempt starts, and the first reply counts
	LastReply                 // another attempt starts, and only its reply counts
	NoOverlap                 // the next attempt waits until the client has given up the connection
)

const (
	// DefaultTimeout is the Timeout of a call that has neither that nor Until.
	DefaultTimeout = 10 * time.Second

	// QueryTimeout is the Timeout of a question about a key.
	QueryTimeout = 5 * time.Second

	// maxUnsent is how long a call that nobody waits for stays in memory while a server that hangs holds it up (G9).
	maxUnsent = 5 * time.Second
)

// A Call is one command or script.
type Call struct {
	Script string // the name of a script, whose Args begin with the number of keys; empty for a plain command
	Args   []any
	Done   func(reply any, err error) // may be nil

	// Prepare, if not nil, returns the Args for each attempt, with the same keys. uncertain says that an earlier attempt
	// may have run, or may still run.
	Prepare func(uncertain bool) []any

	Waiter  Waiter
	Overlap Overlap

	// The call fails once Timeout has passed since Began, which is the time of Send unless it is set. It also fails with
	// the error that Until returns, which is asked before each attempt and while one stalls.
	Timeout time.Duration
	Began   time.Time
	Until   func() error

	// Patience and RoundTrip are for a call with Until whose lease is too short to wait for scouts. If Patience is below
	// pipeline.StallAfter, the first attempt counts as silent after that time, and the next few after twice as long each.
	// RoundTrip is the estimate for a lane that has had no reply yet.
	Patience, RoundTrip time.Duration

	// EffectiveUntil may be set by Prepare, if the attempt cannot take effect after that time. An attempt with an
	// unknown outcome is then neither repeated nor given up earlier.
	EffectiveUntil time.Time

	sender    *Sender
	number    uint64   // the order among the sender's calls
	current   *attempt // nil once the call is done
	timer     *time.Timer
	sent      time.Time
	stalled   bool
	uncertain bool
	needsText bool  // a server lacks the script
	failure   error // of the last attempt that failed
}

// Script returns a call of the named script.
func Script(name string, keys []any, args ...any) *Call {
	return &Call{Script: name, Args: slices.Concat([]any{len(keys)}, keys, args)}
}

// Command returns a call of a plain command.
func Command(args ...any) *Call { return &Call{Args: args} }

// For sets who waits for the call and for how long, and returns the call.
func (c *Call) For(w Waiter, timeout time.Duration) *Call {
	c.Waiter, c.Timeout = w, timeout
	return c
}

// Sent returns when the latest attempt was sent, or the zero time.
func (c *Call) Sent() time.Time { return c.sent }

// Failure returns the error of the last attempt that failed, or nil.
func (c *Call) Failure() error { return c.failure }

// HasFailed reports whether an attempt has failed or stalled. A missing script does not count.
func (c *Call) HasFailed() bool { return c.failure != nil || c.stalled }

// key returns the key or channel by which a cluster client chooses the server, or "".
func (c *Call) key() (key string) {
	if len(c.Args) > 1 {
		key, _ = c.Args[1].(string)
	}
	return key
}

// command returns the arguments for an attempt. Each gets its own, as a hook may change them.
func (c *Call) command() []any {
	args := c.Args
	if c.Prepare != nil {
		args = c.Prepare(c.uncertain)
	}
	if c.Script == "" {
		return slices.Clone(args)
	}
	return slices.Concat(protocol.Eval(c.Script, !c.needsText), args)
}

// endIfUnwanted fails the call if it is no longer wanted, and reports whether it is done.
func (c *Call) endIfUnwanted(now time.Time) bool {
	switch {
	case c.current == nil:
	case c.sender.isClosed() && (c.Waiter != Lease || c.failure != nil):
		c.finish(nil, errs.ErrClosed)
	case c.Until != nil && !now.Before(c.EffectiveUntil):
		if err := c.Until(); err != nil {
			c.finish(nil, err)
		}
	}
	return c.current == nil
}

// mayRetry reports whether the call has an attempt left after the failure of its current one.
func (c *Call) mayRetry() bool {
	a := c.current
	switch {
	case c.sender.isClosed():
		return false
	case a.Attempts < server.MaxAttempts:
		return true
	case c.Waiter == Nobody:
		return false
	}
	return c.sender.reached || a.Failure.Refused() // otherwise the address or the password is likely wrong
}

// finish ends the call, unless it is done.
func (c *Call) finish(reply any, err error) {
	if c.current == nil {
		return
	}
	if ln := c.current.lane; ln != nil {
		ln.Withdraw(c.current)
	}
	c.current = nil
	if c.timer != nil {
		c.timer.Stop()
	}
	if done := c.Done; done != nil {
		c.Done = nil // an attempt that hangs keeps the call in memory, but need not keep its lock
		done(reply, err)
	}
	if b := c.sender.base; b.SendRemaining != nil { // after Close, nobody else sends the requests that Done has submitted
		b.Mu.Later(b.SendRemaining)
	}
}
