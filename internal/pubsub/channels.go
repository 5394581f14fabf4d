package pubsub

import (
	"context"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
)

// The channels that a subscription is to have, and how it comes by them.

// Change has a channel subscribed to, or left. The caller holds the monitor.
func (s *Subscription) Change(channel string, subscribe bool) {
	if !s.open || s.user.IsClosed() {
		return // begin will do it
	}
	s.changed[channel] = subscribe
	if !s.syncing {
		s.syncing = true
		s.home.Running.Add(1)
		go s.sync()
	}
}

// IsSettled reports whether the server was told of all changes. The caller holds the monitor.
func (s *Subscription) IsSettled() bool { return len(s.changed) == 0 }

// sync carries out the changes. It ends when there are none left or there is no connection.
func (s *Subscription) sync() {
	m := s.home.Monitor
	defer s.home.Running.Done()
	for {
		m.Lock()
		if len(s.changed) == 0 || !s.open || s.user.IsClosed() {
			s.syncing = false
			m.Unlock()
			return
		}
		over := s.over
		var c changes
		for channel, subscribe := range s.changed {
			c.add(channel, subscribe, strings.HasPrefix(channel, s.home.First))
		}
		for _, channel := range c.leave {
			s.leaving[channel]++
		}
		clear(s.changed)
		check := !s.Checked && len(c.watch) > 0
		s.Checked = s.Checked || check
		apart := s.Apart
		m.Unlock()

		err := c.sendFirst(Once, over, s.home.Sharded)
		if check && err == nil {
			useful, anew := s.user.Check(over)
			if !useful {
				c.watch = nil
			}
			if anew {
				continue
			}
		}
		if err == nil {
			err = c.sendOthers(Once, over, apart)
		}
		if err != nil {
			_ = over.Close() // run notices, and subscribes anew
		}
	}
}

// isOutdated takes in that the server has confirmed something of a channel, and reports whether that says nothing of the present:
// it answers our own request to leave, or one that was sent before it. The channel may be wanted again by now. To take such an
// answer for the present would have the User give the channel up, or count on it while the server does not have it.
func (s *Subscription) isOutdated(channel string, left bool) bool {
	s.home.Monitor.Lock()
	defer s.home.Monitor.Unlock()
	if s.leaving[channel] == 0 {
		return false
	}
	if left {
		if s.leaving[channel]--; s.leaving[channel] == 0 {
			delete(s.leaving, channel)
		}
	}
	return true
}

// refused takes in that the server has answered with an error, which does not say to what. It may stand in place of a
// confirmation, so none is waited for any more.
func (s *Subscription) refused() {
	s.home.Monitor.Lock()
	defer s.home.Monitor.Unlock()
	clear(s.leaving)
}

// changes are channels to subscribe to and to leave, of those that come first and of the others.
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

// sendFirst carries out what concerns the channels that come first. Sharded ones go one by one:
// those of a command have to be of one slot.
func (c *changes) sendFirst(ctx context.Context, over *redis.PubSub, sharded bool) error {
	join, leave := over.Subscribe, over.Unsubscribe
	if sharded {
		join, leave = over.SSubscribe, over.SUnsubscribe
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

// sendOthers carries out what concerns the others.
func (c *changes) sendOthers(ctx context.Context, over *redis.PubSub, apart bool) error {
	watch := slices.Chunk(c.watch, max(1, len(c.watch)))
	if apart {
		watch = slices.Chunk(c.watch, 1)
	}
	for channels := range watch {
		if err := over.Subscribe(ctx, channels...); err != nil {
			return err
		}
	}
	if len(c.unwatch) > 0 {
		return over.Unsubscribe(ctx, c.unwatch...)
	}
	return nil
}
