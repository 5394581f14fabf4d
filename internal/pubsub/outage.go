package pubsub

import (
	"bufio"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

// An outage is a run of failures with no confirmed subscription between them. It outlasts a subscription that stops and
// is soon started again. It is guarded by the mutex.
type outage struct {
	failures    int
	began, last time.Time
	cause       error // of the last failure

	greeting error     // why the server turns connections away, if it has said so
	greeted  time.Time // when it was last asked
}

const (
	// A subscription is down after minFailures in a row, if they took downAfter.
	minFailures = 3
	downAfter   = 2 * time.Second

	// outageMemory is how long a failure, or a greeting, says something about the present.
	outageMemory = 30 * time.Second

	// greetingTimeout is how long a server has to turn a new connection away if the round trip is short.
	greetingTimeout = time.Second
)

func (o *outage) end() {
	if o.failures > 0 {
		*o = outage{}
	}
}

// Failure returns why the subscription does not work, or nil if it works or has not failed yet. The caller holds the
// mutex.
func (s *Subscription) Failure() error {
	o := &s.outage
	if o.greeting != nil && mayHideGreeting(o.cause) {
		return o.greeting
	}
	return o.cause
}

// failed records the end of a connection, or of an attempt to make one. The caller holds the mutex.
func (s *Subscription) failed(err error) {
	if errors.Is(err, errUnused) || errors.Is(err, redis.ErrClosed) || s.base.Closed() {
		return // this process has ended it
	}
	o, now := &s.outage, time.Now()
	if now.Sub(o.last) > outageMemory {
		*o = outage{began: now}
	}
	o.failures++
	o.last, o.cause = now, protocol.RedactArgs(err)
	if o.failures > 1 && mayHideGreeting(err) && now.Sub(o.greeted) > outageMemory {
		o.greeted = now
		s.base.Running.Go(s.awaitGreeting)
	}
	lasted := now.Sub(o.began)
	if s.opts.OnDown != nil && (protocol.Classify(err) == protocol.Final || o.failures >= minFailures && lasted >= downAfter) {
		cause := s.Failure()
		s.base.Mu.Later(func() { s.opts.OnDown(cause, lasted) })
	}
}

// mayHideGreeting reports whether the server has closed the connection. One that is at maxclients, or in protected mode,
// says so before it does. But go-redis takes that for the reply of a server without HELLO, and reports only the broken
// connection.
func mayHideGreeting(err error) bool {
	return protocol.Classify(err) == protocol.Unanswered && !protocol.IsTimeout(err)
}

// awaitGreeting makes a connection, sends nothing, and records the error that the server sends unasked, if any.
func (s *Subscription) awaitGreeting() {
	ctx, cancel := context.WithTimeout(s.base.Quit, s.within(greetingTimeout))
	defer cancel()
	greeting := make(chan error, 1)
	go func() { greeting <- greetingOf(ctx, s.opts.Client) }() // some dialers ignore ctx
	select {
	case err := <-greeting:
		s.base.Mu.LockFirst()
		defer s.base.Mu.Unlock()
		if s.outage.failures > 0 {
			s.outage.greeting = err
		}
	case <-ctx.Done():
	}
}

// greetingOf returns the error with which a client's server greets a new connection, or nil.
func greetingOf(ctx context.Context, client redis.UniversalClient) error {
	if cluster, ok := client.(interface {
		MasterForKey(context.Context, string) (*redis.Client, error)
	}); ok {
		node, err := cluster.MasterForKey(ctx, protocol.Reserved)
		if err != nil {
			return nil
		}
		client = node
	}
	c, ok := client.(interface{ Options() *redis.Options })
	if !ok {
		return nil
	}
	conn, err := c.Options().Dialer(ctx, c.Options().Network, c.Options().Addr)
	if err != nil {
		return nil
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	line, _, _ := bufio.NewReader(conn).ReadLine()
	if text, isError := strings.CutPrefix(string(line), "-"); isError {
		return errors.New(text)
	}
	return nil
}
