package scheduled

import (
	"sync"
	"time"
)

const (
	// maxSightings bounds the memory of a program that makes up ever new names for its jobs.
	maxSightings = 10000

	// expiryJitter is how much two readings of one expiry may differ.
	expiryJitter = time.Second
)

// ForeignValues tells data in a job's key from the lock of another library, which an instance may still use during a
// roll-out. A lock gets a new expiry whenever it is renewed or taken again. The zero value is ready for use.
type ForeignValues struct {
	mu    sync.Mutex
	byJob map[string]sighting
}

type sighting struct {
	expiry time.Time // zero if the value never expires
	at     time.Time // when the value was first seen, or last reported
}

// shouldReport notes a foreign value with that much time left. It returns true, at most once in longRun, if the value
// never expires or has kept its expiry for longRun.
func (f *ForeignValues) shouldReport(job string, now time.Time, left time.Duration) bool {
	var expiry time.Time
	if left >= 0 {
		expiry = now.Add(left)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	last, seen := f.byJob[job]
	unchanged := seen && last.expiry.Sub(expiry).Abs() < expiryJitter
	if unchanged && now.Sub(last.at) < longRun {
		return false
	}
	if f.byJob == nil || len(f.byJob) >= maxSightings {
		f.byJob = make(map[string]sighting)
	}
	f.byJob[job] = sighting{expiry, now}
	return unchanged || expiry.IsZero()
}
