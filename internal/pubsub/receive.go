package pubsub

import (
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

var (
	errUnused = errors.New("nothing to listen for")
	errClosed = errors.New("closed")
)

// A receiver reads one connection of a subscription. Only the goroutine of run uses it.
type receiver struct {
	s      *Subscription
	conn   *redis.PubSub
	began  time.Time  // when the first request had been written
	up     bool       // the server has served a request to subscribe
	pinged bool       // a ping is unanswered
	retry  base.Timer // runs User.OnBusy; guarded by the mutex
}

// receive processes messages until the connection fails or goes silent.
func (s *Subscription) receive(conn *redis.PubSub) (err error) {
	r := &receiver{s: s, conn: conn, began: time.Now()}
	r.retry.InitFirst(&s.base.Mu, func() { s.user.OnBusy(conn) })
	for err == nil {
		var msg any
		msg, err = conn.ReceiveTimeout(goredis.NoRedial, r.timeout())
		if err == nil {
			err = r.onMessage(msg)
		} else {
			aboutSecondary := protocol.IsErrorReply(err) && s.recordRefusal(err)
			err = r.onError(err, aboutSecondary)
		}
	}
	return err
}

// timeout returns how long to wait for the next message, or 0 for no limit.
func (r *receiver) timeout() time.Duration {
	switch {
	case !r.up:
		return r.s.scaleTimeout(firstReplyTimeout)
	case r.pinged:
		return r.s.scaleTimeout(PongTimeout)
	case r.s.opts.Quiet:
		return 0
	}
	return idleBeforePing
}

// onMessage handles a message, a confirmation or a pong. An error ends the connection.
func (r *receiver) onMessage(msg any) error {
	r.s.received.Add(1)
	if !r.up {
		r.s.roundTrip.Store(max(int64(time.Since(r.began)), 1)) // fake time may stand still
	}
	r.pinged = false
	switch msg := msg.(type) {
	case *redis.Subscription:
		left := msg.Kind != "subscribe" && msg.Kind != "ssubscribe"
		r.up = r.up || !left
		switch current := r.s.recordConfirmation(msg.Channel, left); {
		case current && left:
			r.s.user.Left(msg.Channel)
		case current:
			return r.s.user.Opened(msg.Channel)
		}
	case *redis.Message:
		r.s.user.OnMessage(msg.Channel, msg.Payload)
	}
	return nil
}

// onError handles an error reply or a failed read. It returns nil if the connection is still usable.
func (r *receiver) onError(err error, aboutSecondary bool) error {
	s, failure := r.s, protocol.Classify(err)
	forbidden := aboutSecondary || (failure == protocol.Final && protocol.IsForbidden(err, ""))
	switch {
	case protocol.IsTimeout(err):
		return r.onSilence(err)
	case failure == protocol.Redirected:
		r.up = true
		s.user.OnRedirect(err)
	case r.up && failure == protocol.Unready:
		r.onBusy()
	case r.up && isPingRefusal(err):
		return r.onMessage(&redis.Pong{})
	case forbidden && (r.up || !s.opts.NeedsPrimary):
		r.up = true // the connection still serves the channels that it has
		if s.opts.NeedsPrimary && (!aboutSecondary || protocol.IsForbidden(err, "ssubscribe")) {
			r.onBusy() // a right was taken away since the connection began, and nothing else asks for a primary channel again
		}
		s.user.Forbidden(r.conn, protocol.RedactArgs(err))
	case s.opts.Sharded && protocol.IsUnknownCommand(err, "ssubscribe"):
		return fmt.Errorf("a cluster needs Redis 7.0 or newer, which has sharded channels: %w", err)
	default:
		return err
	}
	return nil
}

// onSilence pings an idle connection. It returns an error if the server owes a reply, or the subscription is unused.
func (r *receiver) onSilence(timeout error) error {
	if r.pinged || !r.up {
		return fmt.Errorf("subscription is silent: %w", timeout)
	}
	r.s.user.OnIdle()
	r.s.base.Mu.LockFirst()
	unused := r.s.user.IsUnused()
	r.s.base.Mu.Unlock()
	if unused {
		return errUnused
	}
	r.pinged = true // the health check of PubSub.Channel would send the ping, but not wait for the pong
	return r.conn.Ping(goredis.NoRedial)
}

// onBusy handles a refusal by a server that runs a long script. The connection is healthy and has to stay open, or a
// release would take the waiters for dead (G4). One retry serves many refusals, as it may send many requests.
func (r *receiver) onBusy() {
	r.pinged = false
	r.s.base.Mu.LockFirst()
	defer r.s.base.Mu.Unlock()
	r.retry.Arm(pipeline.MaxBackoff)
}

// isPingRefusal reports whether the server refused a ping, which proves as well as a pong that the connection works.
func isPingRefusal(err error) bool {
	return protocol.IsForbidden(err, "ping") || protocol.IsUnknownCommand(err, "ping")
}
