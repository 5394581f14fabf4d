package survey

import (
	"cmp"
	"time"

	"github.com/redislock/redislock"
)

// Orders holds the sort orders for the locks of a Reading, by name. They compare moments, because each lock's age and
// lease are read at a different time.
var Orders = map[string]func(a, b *Lock) int{
	// The longest line comes first. Ties go to the lock that has been held longest.
	"waiting": func(a, b *Lock) int {
		return cmp.Or(cmp.Compare(b.QueueLen, a.QueueLen), a.acquired.Compare(b.acquired), cmp.Compare(a.Key, b.Key))
	},
	"held":  func(a, b *Lock) int { return cmp.Or(a.acquired.Compare(b.acquired), cmp.Compare(a.Key, b.Key)) },
	"lease": func(a, b *Lock) int { return cmp.Or(a.ends.Compare(b.ends), cmp.Compare(a.Key, b.Key)) },
	"key":   func(a, b *Lock) int { return cmp.Compare(a.Key, b.Key) },
}

// A moment that moves by less than its slack has only been measured anew, and keeps its place in the order.
const (
	// acquiredSlack covers the time until a holder tells its age. It tells a slightly different one with each renewal.
	acquiredSlack = 3 * time.Second

	// leaseSlack covers the time between the reading of a lease and of the clock.
	leaseSlack = 250 * time.Millisecond
)

// never sorts after all other moments.
var never = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// steady returns the known moment, unless the measured one is further from it than slack.
func steady(known, measured time.Time, slack time.Duration) time.Time {
	if measured.Sub(known).Abs() <= slack {
		return known
	}
	return measured
}

// endOf returns the end of the lease that ends first, or when a key that nobody holds is free.
func endOf(info redislock.Info) time.Time {
	if info.FreeIn > 0 {
		return info.At.Add(info.FreeIn)
	}
	first := never
	for _, p := range info.Holders {
		if end := info.At.Add(p.Left); p.Left >= 0 && end.Before(first) {
			first = end
		}
	}
	return first
}
