package pubsub

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// NoRedial is a cancelled context. When a call finds its connection broken, go-redis's PubSub reconnects by itself, and
// reports the error only after the dial. With this context it cannot dial. Everything else works as usual, as PubSub
// otherwise respects only deadlines.
var NoRedial = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

var (
	errUnused = errors.New("nothing to listen for")
	errClosed = errors.New("closed")
)

// receive processes messages until the connection fails or goes silent.
func (s *Subscription) receive(conn *redis.PubSub) error {
	up, pinged := false, false
	var nextRetry time.Time // the earliest time to schedule OnBusy again
	for {
		timeout := idleBeforePing
		switch {
		case !up:
			timeout = s.scaleTimeout(firstReplyTimeout)
		case pinged:
			timeout = s.scaleTimeout(PongTimeout)
		case s.opts.Quiet:
			timeout = 0
		}
		msg, err := conn.ReceiveTimeout(NoRedial, timeout)
		aboutSecondary := protocol.IsErrorReply(err) && s.recordRefusal(err)
		switch {
		case err == nil:
			s.received.Add(1)
			pinged = false
		case protocol.IsTimeout(err):
			if pinged || !up {
				return fmt.Errorf("subscription is silent: %w", err)
			}
			s.user.OnIdle()
			s.base.Mu.LockFirst()
			unused := s.user.IsUnused()
			s.base.Mu.Unlock()
			if unused {
				return errUnused
			}
			// Wait for the pong: the health check of PubSub.Channel only sends the ping.
			if err := conn.Ping(NoRedial); err != nil {
				return err
			}
			pinged = true
			continue
		case protocol.Classify(err) == protocol.Redirected:
			up = true
			s.user.OnRedirect(err)
			continue
		case up && protocol.Classify(err) == protocol.Unready:
			// The server is busy with a long script, so retry later. The connection is healthy and has to stay open, or
			// the waiters would seem to be gone.
			pinged = false
			if now := time.Now(); !now.Before(nextRetry) { // one OnBusy for many refusals, as it may send many requests
				nextRetry = now.Add(pipeline.MaxBackoff)
				s.base.Mu.AfterFirst(pipeline.MaxBackoff, func() { s.user.OnBusy(conn) })
			}
			continue
		case up && isPingRefusal(err):
			s.received.Add(1)
			pinged = false
			continue
		case (up || !s.opts.NeedsPrimary) && (aboutSecondary || protocol.Classify(err) == protocol.Final && protocol.IsForbidden(err, "")):
			up = true // only secondary channels were refused, so the connection is usable
			s.user.Forbidden(conn, protocol.RedactArgs(err))
			continue
		case s.opts.Sharded && protocol.IsUnknownCommand(err, "ssubscribe"):
			return fmt.Errorf("a cluster needs Redis 7.0 or newer, which has sharded channels: %w", err)
		default:
			return err
		}

		switch msg := msg.(type) {
		case *redis.Subscription:
			left := msg.Kind != "subscribe" && msg.Kind != "ssubscribe"
			up = up || !left
			switch {
			case !s.recordConfirmation(msg.Channel, left):
			case left:
				s.user.Left(msg.Channel)
			default:
				if err := s.user.Opened(msg.Channel); err != nil {
					return err
				}
			}
		case *redis.Message:
			s.user.OnMessage(msg.Channel, msg.Payload)
		}
	}
}

// isPingRefusal reports whether the server refused a ping, which proves as well as a pong that the connection works.
func isPingRefusal(err error) bool {
	return protocol.IsForbidden(err, "ping") || protocol.IsUnknownCommand(err, "ping")
}
