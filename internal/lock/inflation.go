package lock

import "time"

// A lease expires by the server's wall clock. If that clock is set back by an hour, the lease is inflated: it lasts an
// hour longer, and so does the wait for a crashed holder's key. So a renewal cuts a remaining time that exceeds every
// requested TTL.
//
// Invariant: the caller's ValidUntil is never later than the end of the lease after such a cut.

// minInflation is how far a key's remaining time must exceed the longest requested TTL before a renewal shortens it.
// extend.lua shortens it only if it is within minInflation/2 of the value that this process expects.
const minInflation = 2 * time.Second

// longestRequested returns the longest TTL that was requested for an auto-renewed lease.
func (l *Lease) longestRequested() time.Duration {
	return max(l.TTL, l.renewal.ttl, l.readExtras().longestExtension)
}

// longestNeeded returns longestRequested, or the TTL that covers ValidUntil if that is longer, as it can be after
// Resume.
func (l *Lease) longestNeeded(now time.Time) time.Duration {
	validity := l.ValidUntil.Sub(now)
	return max(l.longestRequested(), validity+validity/99+time.Millisecond).Truncate(time.Millisecond)
}

// TrustedRemaining takes the remaining time that Redis reported at some moment after sent, and returns how much of it
// may count towards ValidUntil. It records whether the lease is inflated.
func (l *Lease) TrustedRemaining(remaining time.Duration, sent, now time.Time) time.Duration {
	if l.renewal == nil || l.renewal.isTopUp {
		return l.table.Opts.WithinGuard(remaining)
	}
	if remaining-minInflation > l.longestNeeded(now) {
		l.ensureExtras().inflatedUntil = l.table.offset(sent) + remaining
	} else if l.extra != nil {
		l.extra.inflatedUntil = 0
	}
	return min(remaining, l.longestRequested())
}

// Inflation returns the expected remaining time of a lease that a backward step of the server's clock has made too long,
// and the TTL to shorten it to. Both are 0 for other leases.
func (l *Lease) Inflation(now time.Time) (left, cut time.Duration) {
	if l.renewal == nil || l.readExtras().inflatedUntil == 0 {
		return 0, 0
	}
	left, cut = l.readExtras().inflatedUntil-l.table.offset(now), l.longestNeeded(now)
	if left-minInflation <= cut {
		return 0, 0
	}
	return left, cut
}
