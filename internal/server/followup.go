package server

import (
	"time"

	"github.com/redislock/redislock/internal/base"
)

// MaxDeliveryDelay is how long a request that was sent over a failed connection may still arrive.
const MaxDeliveryDelay = time.Minute

// FollowUp schedules the calls of undo for an acquire whose connection has failed. The network may still deliver it after
// its lock was released, and no reply would show that it has taken the key again. The pauses double, so the key stays
// taken for about as long as the request was late. undo is called with the mutex held, and only while the manager is open.
func FollowUp(b *base.Base, ttl time.Duration, undo func()) { followUpAfter(b, time.Second, ttl, undo) }

func followUpAfter(b *base.Base, pause, ttl time.Duration, undo func()) {
	if pause >= min(ttl, MaxDeliveryDelay) { // the key would expire first, or the request is lost
		return
	}
	b.Mu.After(pause, func() {
		if !b.Closed() && b.ClientErr == nil {
			undo()
			followUpAfter(b, 2*pause, ttl, undo)
		}
	})
}
