package lock

import "time"

// A lease runs on the server's wall clock. If that is set back by an hour, the lease lasts an hour longer, and the
// successor of a holder that dies waits that long. So a renewal cuts a remaining time that is longer than any TTL that
// was asked for.
//
// Invariant: the caller is never promised more than the lease would be cut to.

// minInflation is by how much a lease has to be too long before it is cut. extend.lua takes a lease for the inflated one
// if it is within half of that.
const minInflation = 2 * time.Second

// longestRequested returns the longest TTL that a renewed lease has asked for.
func (l *Lease) longestRequested() time.Duration {
	return max(l.TTL, l.renewal.ttl, l.extras().longestExtension)
}

// longestNeeded returns that, or what covers the lease's promise if that is more, as after Resume.
func (l *Lease) longestNeeded(now time.Time) time.Duration {
	promised := l.ValidUntil.Sub(now)
	return max(l.longestRequested(), promised+promised/99+time.Millisecond).Truncate(time.Millisecond)
}

// TrustedRemaining is told what was left of the lease at some moment after sent, and returns how much of it may be promised.
func (l *Lease) TrustedRemaining(remaining time.Duration, sent, now time.Time) time.Duration {
	if l.renewal == nil {
		return l.table.Opts.WithinGuard(remaining)
	}
	if remaining-minInflation > l.longestNeeded(now) {
		l.setExtras().inflatedUntil = l.table.offset(sent) + remaining
	} else if l.extra != nil {
		l.extra.inflatedUntil = 0
	}
	return min(remaining, l.longestRequested())
}

// Inflation returns what should be left now of a lease that is too long, and what to cut it to; or 0.
func (l *Lease) Inflation(now time.Time) (left, cut time.Duration) {
	if l.renewal == nil || l.extras().inflatedUntil == 0 {
		return 0, 0
	}
	left, cut = l.extras().inflatedUntil-l.table.offset(now), l.longestNeeded(now)
	if left-minInflation <= cut {
		return 0, 0
	}
	return left, cut
}
