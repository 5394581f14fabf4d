package clock

import "time"

// Drift returns how much of a lease to deduct for clocks that run at different rates: 1 %, as in Redis's description of
// Redlock.
func Drift(remaining time.Duration) time.Duration { return remaining / 100 }

// skew returns how far two clocks are assumed to diverge over d when a time is converted: 0.1 %, twice NTP's maximum
// slew.
func skew(d time.Duration) time.Duration { return d.Abs() / 1000 }

// A Server relates the server's wall clock to the monotonic clock of this process: the server's clock showed `server`
// at some moment between sent and received. The zero Server has no reading yet.
type Server struct {
	sent, received time.Time
	server         time.Duration // since the Unix epoch
}

// maxAge is the age after which a reading is replaced by any newer one.
const maxAge = 10 * time.Second

// precision is how far readings of one clock may disagree, in addition to skew.
const precision = time.Millisecond

// Observe keeps a reading if it is better than the current one: taken over a shorter round trip, or much newer.
func (s *Server) Observe(sent, received time.Time, server time.Duration) {
	if !s.Known() || received.Sub(sent) <= s.received.Sub(s.sent) || received.Sub(s.received) > maxAge {
		*s = Server{sent, received, server}
	}
}

// Contradicts reports whether a reading cannot come from the known clock, because another server now answers or the
// clock was set.
func (s *Server) Contradicts(sent, received time.Time, server time.Duration) bool {
	if !s.Known() {
		return false
	}
	shortest, longest := sent.Sub(s.received), received.Sub(s.sent)
	passed := server - s.server
	return passed < shortest-skew(shortest)-precision || passed > longest+skew(longest)+precision
}

// Known reports whether the clock was ever read.
func (s *Server) Known() bool { return s.server != 0 }

// At returns what the server's clock will show at local time t. The result may be slightly early, never late.
func (s *Server) At(t time.Time) time.Duration {
	d := t.Sub(s.received)
	return s.server + d - skew(d)
}

// Estimate returns what the server's clock will show at local time t, assuming that both clocks run at the same rate.
func (s *Server) Estimate(t time.Time) time.Duration { return s.server + t.Sub(s.received) }

// Local returns when, on this process's clock, the server's clock showed t, or
// a moment earlier.
func (s *Server) Local(t time.Duration) time.Time {
	d := t - s.server
	return s.sent.Add(d - skew(d))
}

// MaxTTL is the longest lease. The limit keeps every sum of a time and a TTL far from overflow.
const MaxTTL = 100 * 365 * 24 * time.Hour
