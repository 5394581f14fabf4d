// Package polling decides when a manager that waits without a line tries for a key. It does no I/O, and has no clock.
//
// A manager that hears of releases, or has the next caller at hand, takes a free key within a round trip. Those that only
// poll would never find it free. So while a key passes from one holder of this library to the next, all polling managers
// pause together now and then, by the wall clock. The pauses are frequent if another program is known to want the key.
package polling

import (
	"math/rand/v2"
	"time"
)

const (
	// A pause is as long as the interval, within these bounds: other libraries try about that often.
	minPause = 100 * time.Millisecond
	maxPause = 250 * time.Millisecond

	// A pause begins once in so many of its lengths.
	periodAlone    = 10
	periodInRivals = 2

	// rivalMemory is how long another program is assumed to want a key after it was last seen to hold it.
	rivalMemory = time.Minute

	// maxCredit bounds how long the pauses are left out to make up for the time that another program has had the key.
	maxCredit = 5 * time.Second

	// minRun is how many holders in a row make a key busy.
	minRun = 3
)

// Next returns how long to wait for the next try: about the interval, or until the holder's lease ends. A negative lease
// has no end.
func Next(interval, remaining time.Duration) time.Duration {
	wait := interval/2 + rand.N(interval)
	if remaining >= 0 {
		return min(wait, remaining+time.Millisecond)
	}
	return wait
}

// Turns is what a manager has seen of the holders of one key.
type Turns struct {
	holder  string    // the last one
	run     int       // how many holders of this library there were in a row
	since   time.Time // when that run began, or that of other programs
	credit  time.Duration
	rivalAt time.Time // when another program last held the key
}

// RecordHolder records the holder of the key. foreign says that it is another program.
func (t *Turns) RecordHolder(holder string, foreign bool, now time.Time) {
	switch {
	case foreign:
		if t.run > 0 || t.since.IsZero() {
			t.since = now
		}
		t.run, t.rivalAt = 0, now
	case t.run == 0:
		if t.credit = 0; !t.since.IsZero() {
			t.credit = min(now.Sub(t.since), maxCredit)
		}
		t.run, t.since = 1, now
	case holder != t.holder:
		t.run++
	}
	t.holder = holder
}

// Pause returns how long to leave the key to others before a try that is due now. hears says whether the manager hears of
// releases. If it does not, it has no advantage over another program, and leaves that nothing.
func (t *Turns) Pause(interval time.Duration, hears bool, now time.Time) time.Duration {
	length := min(max(interval, minPause), maxPause)
	period, after := periodAlone*length, 2*length
	if !t.rivalAt.IsZero() && now.Sub(t.rivalAt) < rivalMemory {
		if !hears {
			return 0
		}
		period, after = periodInRivals*length, t.credit
	}
	if t.run < minRun || now.Sub(t.since) < after {
		return 0
	}
	return max(0, length-time.Duration(now.UnixNano()%int64(period)))
}
