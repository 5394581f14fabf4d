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

// An outage is a series of failures with no confirmed subscription between them. It continues if a subscription stops
// and is soon restarted, unless the manager has rested. It is guarded by the mutex.
type outage struct {
	failures    int
	began, last time.Time
	cause       error     // the error of the last failure
	restedAt    time.Time // when the manager last came to rest

	rejection error     // the error with which the server rejects new connections, if it sent one
	probedAt  time.Time // when the server was last probed for a rejection
}

const (
	// A subscription is down after minFailures consecutive failures that span at least minOutageDuration.
	minFailures       = 3
	minOutageDuration = 2 * time.Second

	// failureRetention is how long a failure or a rejection stays relevant.
	failureRetention = 30 * time.Second

	// rejectionTimeout is how long to wait for a server to reject a new connection, if the round trip is short.
	rejectionTimeout = time.Second
)

// Failure returns why the subscription does not work, or nil if it works or has not failed yet.
func (s *Subscription) Failure() error {
	s.base.Mu.AssertHeld()
	o := &s.outage
	if o.rejection != nil && mayHideRejection(o.cause) {
		return o.rejection
	}
	return o.cause
}

// recordFailure records the end of a connection, or a failed attempt to connect. began is when its dial began.
func (s *Subscription) recordFailure(err error, began time.Time) {
	s.base.Mu.AssertHeld()
	if errors.Is(err, errUnused) || errors.Is(err, redis.ErrClosed) || s.base.Closed() {
		return // this process ended the connection
	}
	o, now := &s.outage, time.Now()
	if began.Before(o.restedAt) {
		return // the rest may have ended the connection, and the next attempt may be far away
	}
	if now.Sub(o.last) > failureRetention {
		*o = outage{began: now}
	}
	o.failures++
	o.last, o.cause = now, protocol.RedactArgs(err)
	if o.failures > 1 && mayHideRejection(err) && now.Sub(o.probedAt) > failureRetention {
		o.probedAt = now
		s.base.Running.Go(s.probeRejection)
	}
	lasted := now.Sub(o.began)
	isDown := protocol.Classify(err) == protocol.Final || (o.failures >= minFailures && lasted >= minOutageDuration)
	if isDown && s.opts.OnDown != nil {
		cause := s.Failure()
		s.base.Mu.Later(func() { s.opts.OnDown(cause, lasted) })
	}
}

// mayHideRejection reports whether the server has closed the connection. A server that is at maxclients, or in
// protected mode, sends an error first. But go-redis mistakes that for the reply of a server without HELLO, and reports
// only the broken connection.
func mayHideRejection(err error) bool {
	return protocol.Classify(err) == protocol.Unanswered && !protocol.IsTimeout(err)
}

// probeRejection connects, sends nothing, and records the error that the server sends on its own, if any.
func (s *Subscription) probeRejection() {
	ctx, cancel := context.WithTimeout(s.base.Quit, s.scaleTimeout(rejectionTimeout))
	defer cancel()
	rejection := make(chan error, 1)
	go func() { rejection <- readRejection(ctx, s.opts.Client) }() // some dialers ignore ctx
	select {
	case err := <-rejection:
		s.base.Mu.LockFirst()
		defer s.base.Mu.Unlock()
		if s.outage.failures > 0 {
			s.outage.rejection = err
		}
	case <-ctx.Done():
	}
}

// readRejection returns the error with which a client's server rejects a new connection, or nil.
func readRejection(ctx context.Context, client redis.UniversalClient) error {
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
