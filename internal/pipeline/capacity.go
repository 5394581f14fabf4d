package pipeline

import (
	"math"
	"time"

	"github.com/redis/go-redis/v9"
)

// This file decides how many batches may be in flight, and when one has stalled.

const (
	// minAtOnce is how many batches may be in flight at a time, however short the round trip. With two, a release need
	// not wait for the reply to another caller's request.
	minInFlight = 2

	// maxAtOnce is the corresponding limit for long round trips. See atOnce. Batches tend to return close together,
	// so a request that finds no room may wait for most of a round trip. With eight, that happened to one request in
	// twenty of 16 busy callers; more than twelve gained nothing.
	maxInFlight = 12

	// maxStalled bounds the number of stalled batches, as long as none has been stalled for long.
	maxStalled = 6

	// maxPlaces bounds all batches in flight. Beyond atOnce()+maxStalled, there is one more place for every two stall
	// periods that the oldest batch has lasted. So pending requests are sent however long others hang, but without
	// crowding out the application.
	maxOutstanding = 64
)

// apart is roughly how long a request waits for a batch to return when the maximum number is in flight.
const batchSpacing = 125 * time.Microsecond

// tolerance is the factor by which replies may be slower than those of an unloaded server before the limit falls.
const latencyTolerance = 1.25

// repliesPerBatch is how many replies a server must have given for each batch that may be in flight.
const repliesPerBatch = 2

// inFlightLimit returns how many batches may be in flight at a time. At the limit, a request waits for one of them to return.
// With two batches that takes half a round trip, which is short on loopback but long between machines. So the limit is
// the round trip divided by apart. Where each call goes to several servers, they share that limit, as a batch costs
// this process the same wherever it goes.
//
// If replies take longer than they do without load, one side is busy, and many small batches would make it busier. The
// limit then falls, and batches grow, as in delay-based congestion control. A manager's own rate of answers would not
// show that: each would gain from more batches, while all of them together overload the server.
//
// The first replies are slow, as Redis has to compile the scripts, so even loopback may seem far away at first. A burst
// would then wait for new connections, which the client keeps, with their buffers. So the limit rises only as replies
// come in, like the window in TCP's slow start.
func (s *Server[R]) inFlightLimit() int {
	rtt := s.rtt.Estimate()
	n := float64(min(int(rtt/batchSpacing)/max(1, s.dispatcher.limits.FanOut), s.poolLimit))
	n = min(n, float64(s.rtt.replies/repliesPerBatch))
	idle := min(1, latencyTolerance*float64(s.rtt.unloadedLatency())/float64(max(s.rtt.Latency(), 1)))
	return max(minInFlight, int(math.Round(n*idle*idle)))
}

// poolInFlightLimit returns the maximum number of batches in flight for a client with the given options: no more than half of
// its connections, as the application needs some too. go-redis sends a pipeline over its pool for pipelines, and over
// its main pool if that one is full or absent.
func poolInFlightLimit(o *redis.Options, forPipelines int) int {
	connections := o.PoolSize
	if o.MaxActiveConns > 0 {
		connections = min(connections, o.MaxActiveConns)
	}
	return min(max(minInFlight, (connections+forPipelines)/2), maxInFlight)
}

// replyDeadline returns the deadline for a batch's reply. It counts from when the batch was written, as making a connection
// takes several round trips, and allows Redis extra time for each request.
func (s *Server[R]) replyDeadline(b *Batch[R]) time.Time {
	known := s.rtt.Estimate() > 0
	written := b.stamp.writtenAfter()
	switch {
	case written == 0 && known:
		return b.Began.Add(max(connectStallAfter, 2*s.rtt.ScaleTimeout(StallAfter)))
	case written == 0:
		return b.Began.Add(firstConnectStallAfter)
	case known:
		written += s.rtt.ScaleTimeout(StallAfter)
	default:
		written += min(max(FirstStallAfter, 4*written), maxScaledTimeout) // a connection was made meanwhile
	}
	return b.Began.Add(written + b.Wait + time.Duration(len(b.Requests))*100*time.Microsecond)
}

// isStalled reports whether the reply to a batch is overdue.
func (s *Server[R]) isStalled(b *Batch[R], now time.Time) bool {
	return !now.Before(s.replyDeadline(b))
}

// hasRoom reports whether there is room for another batch among those that may block, or among the others.
func (s *Server[R]) hasRoom(blocks bool, now time.Time) bool {
	all, stalled := 0, 0
	for _, b := range s.inFlight {
		if b.blocks == blocks {
			if all++; s.isStalled(b, now) {
				stalled++
			}
		}
	}
	if stalled > 0 {
		s.user.OnStall()
	}
	limit := s.inFlightLimit()
	if blocks {
		limit = s.poolLimit // their slow replies are no sign of load
	}
	return all-stalled < limit && all < s.outstandingLimit(limit, now)
}

// outstandingLimit returns how many batches may be under way, stalled ones included.
func (s *Server[R]) outstandingLimit(limit int, now time.Time) int {
	n := limit + maxStalled
	if len(s.inFlight) > 0 {
		n += int(now.Sub(s.inFlight[0].Began) / (2 * s.rtt.ScaleTimeout(StallAfter)))
	}
	return min(n, maxOutstanding)
}
