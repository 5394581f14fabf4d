// Package survey has what the page and the command show of locks. It reads the list of locks repeatedly, and derives
// what a single reading cannot show: how long a holder has been seen, how often holders change, and who is deadlocked.
package survey

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/redislock/redislock"
)

// A Lock describes a key that is taken. It has no holders during a minimum hold or a grace period.
type Lock struct {
	redislock.Info // without Queue

	// For is how long the holder has held the lock; with several holders, it is the longest such time. AtLeast marks
	// it as a lower bound: see HeldFor. For a holder that has not told its age, it counts from the first reading that saw it.
	For     time.Duration
	AtLeast bool

	// NotBefore is the earliest time, by the server's clock, at which an exclusive holder can have got the lock. It is
	// zero if that is unknown.
	NotBefore time.Time

	// Leader reports that the holder is a leader (see LockManager.Lead) and that others stand by, which may go on for
	// ever. It is known 2 s after the election.
	Leader bool

	// WaitingUnknown reports that callers may wait whom QueueLen does not count: see LockManager.SeesWaiters.
	WaitingUnknown bool

	acquired, ends time.Time // by the server's clock; see Orders
}

// ListedHolders is how many holders an Info lists at most.
const ListedHolders = 100

// HeldFor returns the age of the oldest holder that has told its age, or 0 if none has. atLeast reports that another
// holder may be older.
func HeldFor(info redislock.Info) (held time.Duration, atLeast bool) {
	for _, p := range info.Holders {
		if p.Since.IsZero() {
			atLeast = true
		} else {
			held = max(held, info.At.Sub(p.Since))
		}
	}
	return held, atLeast || len(info.Holders) >= ListedHolders
}

// A Reading lists all locks, as they were found one after another.
type Reading struct {
	At        time.Time     // when it was complete, by this machine's clock
	Took      time.Duration // time from the first request to the last reply
	Locks     []Lock        // in no particular order
	Waiting   int           // number of waiters in all lines
	Contended int           // number of locks with waiters

	// Handovers counts the holders that are new since the previous reading, on locks that had waiters then. It is a lower
	// bound, since it misses holders that came and went in between. A reading that found nothing but errors does not count.
	Handovers int
	Since     time.Duration // time since the previous reading; 0 for the first

	// WaitingUnknown reports that Waiting and Contended are only lower bounds: the manager sees no waiters, or locks may be
	// missing.
	WaitingUnknown bool

	// Busy is for how long the reading has kept Redis busy. It is less than Took if it has waited for a dead server.
	Busy time.Duration

	// These are the fields of [Gaps].
	Err, Away error
	Outage    bool
}

// A Survey keeps state from one reading to the next. The zero value is ready to use. A Survey is not safe for
// concurrent use.
type Survey struct {
	holders map[holding]sighting
	lines   map[string]bool      // keys that were waited for
	ends    map[string]time.Time // see endOf
	last    time.Time            // when the last reading was complete
	whole   time.Time            // when the last reading that missed no lock began
	busy    time.Duration        // how long the last reading took that waited for no dead server
}

// A holding identifies a holder of a key. IDs alone do not: all locks with WithValue have the same.
type holding struct{ key, id string }

// A sighting records what is known of a holder.
type sighting struct {
	// first and last are when the readings that saw it began.
	first, last  time.Time
	acquired     time.Time // by the server's clock; the same for holders that were first seen together without an age
	notBefore    time.Time // when it was last seen not to hold the key, by the server's clock; zero: never
	asked, leads bool      // see markLeaders
}

// remembered is how long a holder is remembered while errors keep it out of the readings.
const remembered = time.Minute

// Read reads all locks whose key matches the pattern. As with LockManager.Locks, only ctx bounds how long it takes.
func (s *Survey) Read(ctx context.Context, m *redislock.LockManager, pattern string) *Reading {
	r := &Reading{}
	began := time.Now()
	holders, lines := make(map[holding]sighting, len(s.holders)), make(map[string]bool)
	ends := make(map[string]time.Time, len(s.ends))
	var failures []error
	var serverBegan time.Time
	var waited time.Duration // for servers that are unavailable
	yielded := began
	for info, err := range m.Locks(ctx, pattern) {
		if errors.Is(err, redislock.ErrUnavailable) {
			waited += time.Since(yielded)
		}
		yielded = time.Now()
		if err != nil {
			failures = append(failures, err)
			continue
		}
		if serverBegan.IsZero() {
			serverBegan = info.At
		}
		l := Lock{Info: info, WaitingUnknown: !m.SeesWaiters(), acquired: never, ends: steady(s.ends[info.Key], endOf(info), leaseSlack)}
		ends[info.Key] = l.ends
		l.For, l.AtLeast = HeldFor(info)
		for _, p := range info.Holders {
			of := holding{info.Key, p.ID}
			seen, known := s.holders[of]
			if !known {
				seen.first, seen.acquired = began, cmp.Or(p.Since, serverBegan)
				if !s.whole.IsZero() {
					seen.notBefore = info.At.Add(-time.Since(s.whole))
				}
				if s.lines[info.Key] {
					r.Handovers++
				}
			}
			if p.Since.IsZero() {
				l.For = max(l.For, began.Sub(seen.first))
			} else {
				seen.notBefore, seen.acquired = p.Since, steady(seen.acquired, p.Since, acquiredSlack)
			}
			if seen.acquired.Before(l.acquired) {
				l.acquired = seen.acquired
			}
			if info.Mode == redislock.Exclusive {
				l.NotBefore = seen.notBefore
			}
			seen.last = began
			holders[of] = seen
		}
		if info.QueueLen > 0 {
			lines[info.Key] = true
			r.Contended++
		}
		r.Waiting += info.QueueLen
		r.Locks = append(r.Locks, l)
	}
	markLeaders(ctx, m, r.Locks, holders)
	gaps := GapsOf(ctx, failures, len(r.Locks))
	r.At, r.Err, r.Away, r.Outage = time.Now(), gaps.Err, gaps.Away, gaps.Outage
	r.Took, r.WaitingUnknown = r.At.Sub(began), !m.SeesWaiters() || r.Err != nil
	if waited == 0 {
		s.busy = r.Took
	}
	r.Busy = min(r.Took, cmp.Or(s.busy, r.Took-waited))
	if !s.last.IsZero() {
		r.Since = r.At.Sub(s.last)
	}
	if r.Outage {
		return r // the next reading is compared with the previous one
	}
	if r.Err != nil { // a missing holder may still hold its lock
		for of, seen := range s.holders {
			if _, again := holders[of]; !again && r.At.Sub(seen.last) < remembered {
				holders[of] = seen
			}
		}
	} else {
		s.whole = began
	}
	s.holders, s.lines, s.ends, s.last = holders, lines, ends, r.At
	return r
}
