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

// Once is a context that has ended. go-redis's PubSub connects again by itself inside a call that
// finds the connection broken, for as long as a dial takes, before it says so;
// under this context it cannot, and all else it does as ever, as it heeds deadlines
// only.
var Once = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

var (
	errUnused = errors.New("nothing to listen for")
	errClosed = errors.New("closed")
)

// receive takes in messages until the connection fails or goes silent.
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
			s.home.Monitor.Lock()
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
			// Somebody's script runs for long: it will do later. The connection is well, and
			// those who stand in a line must not seem to have gone.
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

// Hear listens to a channel over one connection, until that fails or ctx ends, and tells
// whether it ever had one. It sees to it that the connection is well once nothing has arrived for so long;
// 0: it does not. took is given what arrives, and as an error what the user may not subscribe to: the
// channel, or others that were asked for over the connection.
func Hear(ctx context.Context, client redis.UniversalClient, channel string, silence time.Duration, took func(over *redis.PubSub, message any)) (connected bool) {
	over := client.Subscribe(Once) // to nothing, which sends nothing
	defer over.Close()
	within, cancel := context.WithTimeout(ctx, pipeline.MaxAnswerTime)
	defer cancel()
	if over.Subscribe(within, channel) != nil {
		return false
	}
	// Close would wait for a connection that is being made. This one is.
	defer context.AfterFunc(ctx, func() { _ = over.Close() })()
	for pinged := false; ; {
		message, err := over.ReceiveTimeout(Once, silence)
		switch {
		case err == nil: // also where it says that the subscription has begun: something may have been missed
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
