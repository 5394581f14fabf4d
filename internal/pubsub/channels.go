package pubsub

import (
	"context"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/protocol"
)

// This file tracks the channels that a subscription should have, and subscribes to them.

// Change schedules subscribing to a channel, or unsubscribing from it.
func (s *Subscription) Change(channel string, subscribe bool) {
	s.base.Mu.AssertHeld()
	if s.phase != open || s.base.Closed() {
		return // connect subscribes to all wanted channels
	}
	s.changed[channel] = subscribe
	if !s.syncing {
		s.syncing = true
		s.base.Running.Add(1)
		go s.sync()
	}
}

// SetChecked sets whether User.EnsurePublished may be skipped on the current connection.
func (s *Subscription) SetChecked(checked bool) {
	s.base.Mu.AssertHeld()
	s.checked = checked
}

// SubscribeSeparately sends one command for each secondary channel on the current connection, so that a forbidden
// channel does not block the others.
func (s *Subscription) SubscribeSeparately() {
	s.base.Mu.AssertHeld()
	s.separately = true
}

// IsSynced reports whether all changes of channels were sent to the server.
func (s *Subscription) IsSynced() bool {
	s.base.Mu.AssertHeld()
	return len(s.changed) == 0
}

// sync sends the pending changes of channels. It ends when there are none left or there is no connection.
func (s *Subscription) sync() {
	m := &s.base.Mu
	defer s.base.Running.Done()
	for {
		m.LockFirst()
		if len(s.changed) == 0 || s.phase != open || s.base.Closed() {
			s.syncing = false
			m.Unlock()
			return
		}
		conn := s.conn
		var c changes
		for channel, subscribe := range s.changed {
			c.add(channel, subscribe, strings.HasPrefix(channel, s.opts.PrimaryPrefix))
		}
		for _, channel := range c.leave {
			s.leaving[channel]++
		}
		clear(s.changed)
		check := !s.checked && len(c.watch) > 0
		s.checked = s.checked || check
		separately := s.separately
		m.Unlock()

		err := c.sendPrimary(goredis.NoRedial, conn, s.opts.Sharded)
		if check && err == nil {
			useful, resubscribe := s.user.EnsurePublished(conn)
			if !useful {
				c.watch = nil
			}
			if resubscribe {
				continue
			}
		}
		if err == nil {
			err = s.sendSecondary(conn, c, separately)
		}
		if err != nil {
			_ = conn.Close() // run notices the closed connection, and resubscribes
		}
	}
}

// recordConfirmation handles the server's confirmation for a channel, and reports whether it is current. It is stale if
// it answers a request to leave the channel, or a request before that. The channel may be wanted again by now, and a
// stale confirmation would make the User give it up, or rely on it while it is not subscribed.
func (s *Subscription) recordConfirmation(channel string, left bool) (current bool) {
	s.base.Mu.LockFirst()
	defer s.base.Mu.Unlock()
	s.outage = outage{}
	s.unanswered = s.unanswered[slices.Index(s.unanswered, channel)+1:]
	if s.leaving[channel] == 0 {
		return true
	}
	if left {
		s.leaving[channel]--
	}
	if s.leaving[channel] == 0 {
		delete(s.leaving, channel)
	}
	return false
}

// recordRefusal handles an error reply, which does not say which request it answers. The error may replace a
// confirmation, so none is expected any more. Replies come in order, so the error is attributed to the oldest
// unanswered request about secondary channels. The result reports whether there is such a request.
func (s *Subscription) recordRefusal(err error) (aboutSecondary bool) {
	s.base.Mu.LockFirst()
	defer s.base.Mu.Unlock()
	clear(s.leaving)
	aboutPrimary := s.opts.Sharded && protocol.Classify(err) == protocol.Redirected // only sharded channels have a slot
	if len(s.unanswered) == 0 || isPingRefusal(err) || aboutPrimary {
		return false
	}
	s.unanswered = s.unanswered[1:]
	return true
}

// changes lists the channels to subscribe to and to leave: primary (join, leave) and secondary (watch, unwatch).
type changes struct{ join, leave, watch, unwatch []string }

func (c *changes) add(channel string, subscribe, primary bool) {
	switch {
	case primary && subscribe:
		c.join = append(c.join, channel)
	case primary:
		c.leave = append(c.leave, channel)
	case subscribe:
		c.watch = append(c.watch, channel)
	default:
		c.unwatch = append(c.unwatch, channel)
	}
}

// sendPrimary sends the changes to the primary channels, one by one, as all sharded channels of a command have to be in
// one slot.
func (c *changes) sendPrimary(ctx context.Context, conn *redis.PubSub, sharded bool) error {
	join, leave := conn.Subscribe, conn.Unsubscribe
	if sharded {
		join, leave = conn.SSubscribe, conn.SUnsubscribe
	}
	for _, channel := range c.join {
		if err := join(ctx, channel); err != nil {
			return err
		}
	}
	for _, channel := range c.leave {
		if err := leave(ctx, channel); err != nil {
			return err
		}
	}
	return nil
}

// maxChannels is how many channels one command names at most. Some services limit the arguments of a command.
const maxChannels = 500

// sendSecondary sends the changes to the secondary channels.
func (s *Subscription) sendSecondary(conn *redis.PubSub, c changes, separately bool) error {
	send := func(command func(context.Context, ...string) error, all []string, size int) error {
		for channels := range slices.Chunk(all, size) {
			s.base.Mu.LockFirst()
			if s.conn == conn {
				s.unanswered = append(s.unanswered, channels[0])
			}
			s.base.Mu.Unlock()
			if err := command(goredis.NoRedial, channels...); err != nil {
				return err
			}
		}
		return nil
	}
	size := maxChannels
	if separately {
		size = 1
	}
	if err := send(conn.Subscribe, c.watch, size); err != nil {
		return err
	}
	return send(conn.Unsubscribe, c.unwatch, maxChannels)
}
