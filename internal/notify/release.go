package notify

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// A chosen owner value names no manager, and may serve one holder after another. So the notice that such a lock was
// taken away goes to all managers that use chosen values, and only makes them ask Redis.

// wasReleased handles the notice that another caller has released a key.
func (w *Notifier) wasReleased(r protocol.Released) {
	w.notices.released = time.Now()
	for t := range w.HeldOn(r.Key) {
		w.check(t) // earlier releases send this notice for generated values too
	}
}

// subscribeToReleases subscribes to the notices for chosen owner values, which name no manager, once a lock has one.
func (w *Notifier) subscribeToReleases(t *lock.Lease) {
	if n := &w.notices; !n.chosen && t.HasChosenValue() {
		n.chosen = true
		for _, e := range n.listeners {
			e.Change(protocol.ChosenChannel, true)
		}
	}
}
