package pipeline

import (
	"cmp"
	"time"
)

// The time limits for a server derive from its measured response time, where that is known, and not from the client's
// time-outs, which may be long or absent.

// A RoundTrip tracks a server's response times. The shortest recent one is the network's share of a response.
type RoundTrip struct {
	began      time.Time     // the start of the window
	shortest   windowedMin   // of the single replies
	lowestMean windowedMin   // of the means of meanOf replies in a row
	sum        time.Duration // of the replies since the last of those means
	recent     time.Duration // the current response time, including load
	replies    uint64        // how many were observed
	connect    time.Duration // how long the first request waited for its connection
}

const (
	roundTripWindow = 10 * time.Second
	meanSamples     = 32
)

// A lowest has the lowest time of the current window and that of the window before. Zero means that there was none.
type windowedMin [2]time.Duration

func (l *windowedMin) add(d time.Duration) { l[0] = min(cmp.Or(l[0], d), d) }
func (l windowedMin) get() time.Duration   { return min(cmp.Or(l[0], l[1]), cmp.Or(l[1], l[0])) }

// Observe records how long a reply took.
func (r *RoundTrip) Observe(took time.Duration, now time.Time) { r.observe(took, 0, now) }

// observe is Observe for a request that spent a known part of that time getting a connection. That part is no distance.
func (r *RoundTrip) observe(took, connecting time.Duration, now time.Time) {
	rtt := max(took-connecting, 1) // fake time may stand still
	if now.Sub(r.began) >= roundTripWindow {
		r.began, r.shortest, r.lowestMean = now, windowedMin{0, r.shortest[0]}, windowedMin{0, r.lowestMean[0]}
	}
	if r.replies == 0 {
		r.connect = connecting
	}
	r.shortest.add(rtt)
	r.recent += (took - r.recent) / 8
	r.sum += rtt
	if r.replies++; r.replies%meanSamples == 0 {
		r.lowestMean.add(r.sum / meanSamples)
		r.sum = 0
	}
}

// Estimate returns how long a round trip takes, 0 if that is not known.
func (r *RoundTrip) Estimate() time.Duration { return r.shortest.get() }

// ConnectTime returns how long the client has needed for a connection, with its name lookup and credentials; 0 if that is
// not known.
func (r *RoundTrip) ConnectTime() time.Duration { return r.connect }

// unloadedLatency returns how long a reply takes on average without load. Jitter delays some replies at all times, whereas load
// comes and goes with the batches in flight, so this is the lowest recent mean. A load that never ends must not pass for
// jitter, which is therefore taken to add no more than half of the round trip.
func (r *RoundTrip) unloadedLatency() time.Duration {
	rtt := r.Estimate()
	return min(max(rtt, r.lowestMean.get()), rtt+rtt/2)
}

// Latency returns how long an answer takes now, load included.
func (r *RoundTrip) Latency() time.Duration { return max(r.Estimate(), r.recent) }

// ScaleTimeout adapts a time limit that was chosen for a short round trip to the measured round trip.
func (r *RoundTrip) ScaleTimeout(limit time.Duration) time.Duration {
	return min(max(limit, 4*r.Estimate()), max(limit, maxScaledTimeout))
}

const (
	// StallAfter is the time after which a batch counts as stalled, unless the round trip is long. Its connection may
	// be dead, so later requests use another one.
	StallAfter = 250 * time.Millisecond

	// FirstStallAfter replaces StallAfter while the round trip is unknown.
	FirstStallAfter = time.Second

	// connectAfter is the time after which a batch that still waits for a connection counts as stalled. A new
	// connection takes five round trips.
	connectStallAfter = time.Second

	// firstConnect replaces connectAfter while the round trip is unknown.
	firstConnectStallAfter = 5 * time.Second

	// maxPatient bounds how far these limits are stretched for a long round trip.
	maxScaledTimeout = 5 * time.Second

	// ReplyTimeout bounds the wait for a reply if the client would wait longer or for ever. A hanging batch occupies a
	// place (see maxPlaces) and one of the application's connections.
	ReplyTimeout = 5 * time.Second

	// CallTimeout bounds the wait for a call of the client outside the batches, which includes making a connection and
	// the client's own retries.
	CallTimeout = 2 * ReplyTimeout
)
