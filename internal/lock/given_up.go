package lock

import (
	"time"

	"github.com/redislock/redislock/internal/ownvalue"
)

// A call that has returned may leave its owner value in the key for a while: Redis runs its acquire late, or has not run its
// release yet.
//
// Invariant: a try is not refused because of such a value of its own manager. It asks again, until its time is over.

const (
	// GivenUpPause is how long such a try waits before it asks again.
	GivenUpPause = 50 * time.Millisecond

	// maxGivenUp bounds how many such values are remembered. A later one may replace an earlier one.
	maxGivenUp = 4096
)

// recordGivenUp records that nobody works under the lease's owner value, or ever will.
func (l *Lease) recordGivenUp() {
	if manager, number, ok := ownvalue.Parse(l.Value); ok && manager == l.table.ID {
		if l.table.givenUp == nil {
			l.table.givenUp = make(map[uint64]uint64)
		}
		l.table.givenUp[number%maxGivenUp] = number
	}
}

// IsGivenUp reports whether the owner value that a try has found in its key is that of a call that has returned, or one
// that the try itself has given up: in a quorum, its secret changes while a late vote may still set the earlier one.
func (l *Lease) IsGivenUp(holder string) bool {
	manager, number, ok := ownvalue.Parse(holder)
	if !ok || manager != l.table.ID || number != l.Seq && l.table.givenUp[number%maxGivenUp] != number {
		return false
	}
	for range l.table.HeldOn(l.Key) {
		return false // the value was passed on
	}
	return true
}
