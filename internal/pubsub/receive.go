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

// Once is a cancelled context. When a call finds its connection broken, go-redis's PubSub reconnects by itself, and
// reports the error only after the dial. With this context it cannot dial. Everything else works as usual, as PubSub
// otherwise heeds only deadlines.
var Once = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

var (
	errUnused = errors.New("nothing to listen for")
	errClosed = errors.New("closed")
)

// receive processes messages until the connection fails or goes silent.
func (s *Subscription) receive(over *redis.PubSub) error {
	up, pinged := false, false
	for {
		timeout := idleBeforePing
		switch {
		case !up:
			timeout = s.within(beginTimeout)
		case pinged:
			timeout = s.within(PongTimeout)
		}
		msg, err := over.ReceiveTimeout(Once, timeout)
		if protocol.IsAnswer(err) {
			s.refused()
		}
		switch {
		case err == nil:
			s.heard.Add(1)
			pinged = false
		case protocol.IsTimeout(err):
			if pinged || !up {
				return fmt.Errorf("subscription is silent: %w", err)
			}
			s.user.Silent()
			s.home.Monitor.LockFirst()
			unused := s.user.IsUnused()
			s.home.Monitor.Unlock()
			if unused {
				return errUnused
			}
			// The health check of PubSub.Channel would be content with having
			// sent the ping.
			if err := over.Ping(Once); err != nil {
				return err
			}
			pinged = true
			continue
		case protocol.Classify(err) == protocol.Elsewhere:
			up = true
			s.user.Misplaced(err)
			continue
		case up && protocol.Classify(err) == protocol.Unready:
			// The server is busy with a long script, so retry later. The connection is healthy and has to stay open, or
			// the waiters would seem to be gone.
			pinged = false
			time.AfterFunc(pipeline.MaxBackoff, func() { s.user.Postponed(over) })
			continue
		case up && protocol.IsForbidden(err, "ping"):
			pinged = false
			continue
		case (up || !s.home.Needed) && protocol.Classify(err) == protocol.Final && protocol.IsForbidden(err, ""):
			up = true // the first channels were allowed, if they are needed: this is about others
			s.user.Forbidden(over, err)
			continue
		case s.home.Sharded && protocol.IsUnknown(err, "ssubscribe"):
			return fmt.Errorf("a cluster needs Redis 7.0 or newer, which has sharded channels: %w", err)
		default:
			return err
		}

		switch msg := msg.(type) {
		case *redis.Subscription:
			left := msg.Kind != "subscribe" && msg.Kind != "ssubscribe"
			up = up || !left
			switch {
			case s.isOutdated(msg.Channel, left):
			case left:
				s.user.Left(msg.Channel)
			default:
				if err := s.user.Opened(msg.Channel); err != nil {
					return err
				}
			}
		case *redis.Message:
			s.user.Heard(msg.Channel, msg.Payload)
		}
	}
}

// Hear listens to a channel over one connection, until the connection fails or ctx ends, and reports whether it was
// ever connected. It pings the server when nothing has arrived for the time given by silence; 0 turns this off. took
// receives every message, and an error if the Redis user may not subscribe to the channel, or to others that were
// requested over the connection.
func Hear(ctx context.Context, client redis.UniversalClient, channel string, silence time.Duration, took func(over *redis.PubSub, message any)) (connected bool) {
	over := client.Subscribe(Once) // without channels, this sends nothing
	defer over.Close()
	within, cancel := context.WithTimeout(ctx, pipeline.MaxAnswerTime)
	defer cancel()
	if over.Subscribe(within, channel) != nil {
		return false
	}
	// Close would wait for a connection that is being made, but this one is already established.
	defer context.AfterFunc(ctx, func() { _ = over.Close() })()
	for pinged := false; ; {
		message, err := over.ReceiveTimeout(Once, silence)
		switch {
		case err == nil: // includes the confirmation of the subscription, before which messages may have been missed
			connected, pinged = true, false
			took(over, message)
		case protocol.IsForbidden(err, ""):
			if took(over, err); !connected {
				return false
			}
		case protocol.IsTimeout(err) && !pinged && over.Ping(Once) == nil:
			pinged = true
		default:
			return connected
		}
	}
}
