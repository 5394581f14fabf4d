package pubsub

import (
	"context"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

// This file tracks the channels that a subscription should have, and subscribes to them.

// Change schedules subscribing to a channel, or leaving it. The caller holds the mutex.
func (s *Subscription) Change(channel string, subscribe bool) {
	if s.phase != open || s.base.Closed() {
		return // begin will do it
	}
	s.changed[channel] = subscribe
	if !s.syncing {
		s.syncing = true
		s.base.Running.Add(1)
		go s.sync()
	}
}

// SetChecked says whether User.Check may be left out for the rest of this connection. The caller holds the mutex.
func (s *Subscription) SetChecked(checked bool) { s.checked = checked }

// SubscribeSeparately requests each of the other channels separately for the rest of this connection, so that a forbidden one
// does not block the rest. The caller holds the mutex.
func (s *Subscription) SubscribeSeparately() { s.apart = true }

// IsSynced reports whether the server was told of all changes. The caller holds the mutex.
func (s *Subscription) IsSynced() bool { return len(s.changed) == 0 }

// sync carries out the changes. It ends when there are none left or there is no connection.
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
		apart := s.apart
		m.Unlock()

		err := c.sendFirst(NoRedial, conn, s.opts.Sharded)
		if check && err == nil {
			useful, anew := s.user.Check(conn)
			if !useful {
				c.watch = nil
			}
			if anew {
				continue
			}
		}
		if err == nil {
			err = s.sendOthers(conn, c, apart)
		}
		if err != nil {
			_ = conn.Close() // run notices, and subscribes anew
		}
	}
}

// confirmed records a confirmation for a channel, and reports whether it is current. It is stale if it answers our own
// request to leave or an earlier request. The channel may be wanted again by now. If such a confirmation were treated
// as current, the User would give the channel up, or rely on it while it is not subscribed.
func (s *Subscription) confirmed(channel string, left bool) (current bool) {
	s.base.Mu.LockFirst()
	defer s.base.Mu.Unlock()
	s.outage.end()
	s.asked = s.asked[slices.Index(s.asked, channel)+1:]
	if s.leaving[channel] == 0 {
		return true
	}
	if left {
		if s.leaving[channel]--; s.leaving[channel] == 0 {
			delete(s.leaving, channel)
		}
	}
	return false
}

// refused handles an error reply, which does not say which request it answers. It may replace a confirmation, so no
// confirmations are expected any more. Replies come in order, so it is taken for that of the oldest unanswered request
// about the other channels, if there is one, and refused reports that.
func (s *Subscription) refused(err error) (aboutOthers bool) {
	s.base.Mu.LockFirst()
	defer s.base.Mu.Unlock()
	clear(s.leaving)
	if len(s.asked) == 0 || isAboutPing(err) || s.opts.Sharded && protocol.Classify(err) == protocol.Redirected {
		return false
	}
	s.asked = s.asked[1:]
	return true
}

// changes lists the channels to subscribe to and to leave: the first channels (see Options.First), and the others.
type changes struct{ join, leave, watch, unwatch []string }

func (c *changes) add(channel string, subscribe, first bool) {
	switch {
	case first && subscribe:
		c.join = append(c.join, channel)
	case first:
		c.leave = append(c.leave, channel)
	case subscribe:
		c.watch = append(c.watch, channel)
	default:
		c.unwatch = append(c.unwatch, channel)
	}
}

// sendFirst sends the changes to the first channels. Sharded channels go one by one, as all channels of a command have
// to be in one slot.
func (c *changes) sendFirst(ctx context.Context, conn *redis.PubSub, sharded bool) error {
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

// sendOthers sends the changes to the other channels.
func (s *Subscription) sendOthers(conn *redis.PubSub, c changes, apart bool) error {
	send := func(command func(context.Context, ...string) error, all []string, size int) error {
		for channels := range slices.Chunk(all, size) {
			s.base.Mu.LockFirst()
			if s.conn == conn {
				s.asked = append(s.asked, channels[0])
			}
			s.base.Mu.Unlock()
			if err := command(NoRedial, channels...); err != nil {
				return err
			}
		}
		return nil
	}
	size := maxChannels
	if apart {
		size = 1
	}
	if err := send(conn.Subscribe, c.watch, size); err != nil {
		return err
	}
	return send(conn.Unsubscribe, c.unwatch, maxChannels)
}
