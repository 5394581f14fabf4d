package pipeline

import (
	"math"
	"time"
)

// This file decides how many batches may be in flight, and when one has stalled.

const (
	// minInFlight is how many batches may be in flight at a time, however short the round trip. With two, a release need
	// not wait for the reply to another caller's request.
	minInFlight = 2

	// maxInFlight is how many batches may be in flight at a time if the round trip is long: see inFlightLimit. Batches
	// tend to return close together, so with a lower limit some requests wait for most of a round trip.
	maxInFlight = 12

	// maxOutstanding bounds all unanswered batches, also those on silent connections.
	maxOutstanding = 64
)

// batchSpacing is roughly how long a request waits for a batch to return when the in-flight limit is reached.
const batchSpacing = 125 * time.Microsecond

// latencyTolerance is the factor by which the latency may exceed that of an unloaded server before the in-flight limit
// falls.
const latencyTolerance = 1.25

// repliesPerBatch sets the slow start: the in-flight limit rises by one for every so many replies of the server.
const repliesPerBatch = 2

// inFlightLimit returns how many batches may be in flight at a time. At the limit, a request waits for a batch to return.
// With two batches the wait is half a round trip, which is short on loopback but long between machines. So the limit is
// the round trip divided by batchSpacing. The nodes of a quorum share the limit, as a batch costs this process the same
// wherever it goes.
//
// If replies take longer than they do without load, the client or the server is busy, and many small batches would add to
// the load. The limit then falls and batches grow, as in delay-based congestion control. Throughput is no useful signal:
// each manager gains from more batches, while all managers together overload the server.
//
// The first replies are slow, as Redis has to compile the scripts, so even loopback may show a long round trip at first.
// A burst would then wait for new connections, which the client keeps, with their buffers. So the limit rises only as
// replies come in, like the window in TCP's slow start.
func (s *Server[R]) inFlightLimit() int {
	if s.dispatcher.limits.Serial {
		return 1
	}
	rtt := s.rtt.Estimate()
	n := float64(min(int(rtt/batchSpacing)/max(1, s.dispatcher.limits.FanOut), s.poolLimit))
	n = min(n, float64(s.rtt.replies/repliesPerBatch))
	idle := min(1, latencyTolerance*float64(s.rtt.unloadedLatency())/float64(max(s.rtt.Latency(), 1)))
	return max(minInFlight, int(math.Round(n*idle*idle)))
}

// replyDeadline returns the deadline for a batch's reply. It counts from when the batch was written, as making a connection
// takes several round trips, and allows Redis extra time for each request.
func (s *Server[R]) replyDeadline(b *Batch[R]) time.Time {
	known := s.rtt.Estimate() > 0
	written := b.stamps[0].WrittenAfter()
	switch {
	case written == 0 && known:
		return b.Began.Add(max(connectStallAfter, 2*s.rtt.ScaleTimeout(StallAfter)))
	case written == 0:
		return b.Began.Add(firstConnectStallAfter)
	case known:
		written += s.rtt.ScaleTimeout(StallAfter)
	default:
		written += min(max(FirstStallAfter, 4*written), maxScaledTimeout) // the wait for a new connection hints at the round trip
	}
	return b.Began.Add(written + b.Wait + time.Duration(len(b.Requests))*100*time.Microsecond)
}

// isStalled reports whether the reply to a batch is overdue.
func (s *Server[R]) isStalled(b *Batch[R], now time.Time) bool {
	return !now.Before(s.replyDeadline(b))
}

// hasRoom reports whether another batch may be sent. Blocking batches (Limits.Blocking) and others are counted
// separately. A stalled batch makes room if the budget allows, or else once scouts have found it silent.
func (s *Server[R]) hasRoom(blocks bool, now time.Time) bool {
	all, stalled, silent := 0, 0, 0
	for _, b := range s.inFlight {
		if b.blocks == blocks {
			all++
			if s.isStalled(b, now) {
				stalled++
				if s.IsSilent(b) {
					silent++
				}
			}
		}
	}
	if stalled > 0 {
		s.user.OnStall()
	}
	// mayStart does not ask below minInFlight. If the two disagreed, Take would find nothing and try again for ever.
	if all >= s.dispatcher.limits.minInFlight() && stalled > silent && !s.budget.hasRoomForBatch() {
		s.scoutIfDue(now)
		return false
	}
	limit := s.inFlightLimit()
	if blocks {
		limit = s.poolLimit // slow replies to blocking batches are no sign of load
	}
	return all-stalled < limit && all < maxOutstanding
}
