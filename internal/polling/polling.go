// Package polling decides when a manager that waits without a queue tries to take a key. It does no I/O, and has no clock.
//
// A manager that is notified of releases, or has the next caller itself, takes a free key within a round trip. Programs
// that only poll would never find it free. So while a key passes from one holder of this library to the next, all
// polling managers periodically pause together, by the wall clock. The pauses are frequent if another program is known
// to want the key.
package polling

import (
	"math/rand/v2"
	"time"
)

const (
	// A pause is as long as the polling interval, within these bounds: other libraries poll about that often.
	minPause = 100 * time.Millisecond
	maxPause = 250 * time.Millisecond

	// A pause begins once in so many pause lengths: rarely by default, and often if another program wants the key.
	pausePeriodAlone      = 10
	pausePeriodWithRivals = 2

	// rivalMemory is how long another program is assumed to want a key after it was last seen to hold it.
	rivalMemory = time.Minute

	// maxPauseFreeTime bounds how long the pauses are skipped to make up for the time that another program held the key.
	maxPauseFreeTime = 5 * time.Second

	// minConsecutiveHolders is how many consecutive holders of this library a key must have had before managers pause.
	minConsecutiveHolders = 3
)

// Next returns how long to wait before the next attempt: about the interval, or until the holder's lease ends. A
// negative lease has no expiry.
func Next(interval, remaining time.Duration) time.Duration {
	wait := interval/2 + rand.N(interval)
	if remaining >= 0 {
		return min(wait, remaining+time.Millisecond)
	}
	return wait
}

// Blind returns how often to check a key whose release may come without notice, if its holder has had it for age. Pollers
// of other programs would nearly always beat one check a second. So the checks begin at their pace, and slow down the longer
// the holder stays.
func Blind(age time.Duration) time.Duration { return min(max(minPause, age/10), time.Second) }

// Turns records who has recently held one key, this library or other programs, so that Pause can give the others a turn.
type Turns struct {
	holder        string    // the last holder's value
	run           int       // the number of consecutive holders of this library
	since         time.Time // when the current run of holders began, of this library or of other programs
	pauseFreeTime time.Duration
	rivalAt       time.Time // when another program last held the key
}

// RecordHolder records the holder of the key. foreign is true if the holder is another program.
func (t *Turns) RecordHolder(holder string, foreign bool, now time.Time) {
	switch {
	case foreign:
		if t.run > 0 || t.since.IsZero() {
			t.since = now
		}
		t.run, t.rivalAt = 0, now
	case t.run == 0:
		t.pauseFreeTime = 0
		if !t.since.IsZero() {
			t.pauseFreeTime = min(now.Sub(t.since), maxPauseFreeTime)
		}
		t.run, t.since = 1, now
	case holder != t.holder:
		t.run++
	}
	t.holder = holder
}

// Pause returns how long to leave the key to others before an attempt that is due now. notified is true if the manager
// is notified of releases. Otherwise it has no advantage over another program, and does not pause for one.
func (t *Turns) Pause(interval time.Duration, notified bool, now time.Time) time.Duration {
	length := min(max(interval, minPause), maxPause)
	period, after := pausePeriodAlone*length, 2*length
	if !t.rivalAt.IsZero() && now.Sub(t.rivalAt) < rivalMemory {
		if !notified {
			return 0
		}
		period, after = pausePeriodWithRivals*length, t.pauseFreeTime
	}
	if t.run < minConsecutiveHolders || now.Sub(t.since) < after {
		return 0
	}
	return max(0, length-time.Duration(now.UnixNano()%int64(period)))
}
