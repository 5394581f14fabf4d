package queue

import (
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// This file lets a handover pass the restart guard in one round trip. The waiter's queue member asks for the marker's age,
// the holder's release names the marker, and grant.lua reads it as it hands over. Any other grant is confirmed by an acquire.

// wantsMarkerAge reports whether the marker's age could spare the ticket the confirmation of its grant.
func (t *ticket) wantsMarkerAge() bool {
	be := t.backend()
	return be.guarded() && be.opts.Replicas == 0 && !t.IsShared()
}

// markerForRelease returns the key of the marker if the ticket's release should name it, and otherwise "". A server that
// refuses that key would refuse the whole release, so the slot's last check must have succeeded.
func (t *ticket) markerForRelease() string {
	if sl := t.line.slot; !sl.markedAt.IsZero() {
		return sl.history().Marker()
	}
	return ""
}

// isProven reports whether a grant shows that every forgotten lease had ended when it was made (G22).
//
// The marker must be the one that this manager's own last check found. A message can arrive after the manager has seen a
// later loss, or come from another master than the one that gets its requests. And only a check refuses a proxy.
func (sl *slot) isProven(g protocol.Grant) bool {
	be := sl.backend
	isKnownMarker := markerTime(g.Server, g.MarkerAge).Equal(sl.markedAt) && !be.shardOf(sl).proxied
	return isKnownMarker && be.pauseLeft(g.MarkerAge) <= 0
}

// markerTime returns when a marker was written, given its age at a time of the server's clock.
func markerTime(server, age time.Duration) time.Time {
	return time.UnixMilli((server - age).Milliseconds())
}
