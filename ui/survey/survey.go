// Package survey reads the list of locks repeatedly, and derives two things that a single reading cannot show: how long
// a holder has held its lock, and how often holders change.
package survey

import (
	"context"
	"errors"
	"time"

	"github.com/redislock/redislock"
)

// A Lock describes a lock that is held.
type Lock struct {
	redislock.Info // without Queue

	// For is how long the holder has held the lock; with several holders, it is the longest such time. It is exact if
	// the lock has a note, and otherwise counts from the first reading that saw the holder.
	For time.Duration
}

// A Reading lists all locks, as they were found one after another.
type Reading struct {
	At        time.Time     // when it was complete, by this machine's clock
	Took      time.Duration // time from the first request to the last reply
	Locks     []Lock        // in no particular order
	Waiting   int           // number of waiters in all lines
	Contended int           // number of locks with waiters

	// Handovers counts the holders that are new since the previous reading, on locks that had waiters then. It misses
	// holders that came and went in between. A reading that found nothing but errors does not count.
	Handovers int
	Since     time.Duration // time since the previous reading; 0 for the first

	// Err says which servers or keys could not be read, if any. The reading still covers the others.
	Err error
}

// A Survey keeps state from one reading to the next. The zero value is ready to use. A Survey is not safe for
// concurrent use.
type Survey struct {
	holders map[string]sighting // by ID
	lines   map[string]bool     // keys that were waited for
	last    time.Time           // when the last reading was complete
}

// A sighting records when a holder was first and last seen, by the server's clock.
type sighting struct{ first, last time.Time }

// remembered is how long a holder is remembered while errors keep it out of the readings.
const remembered = time.Minute

// Read reads all locks whose key matches the pattern. As with LockManager.Locks, only ctx bounds how long it takes.
func (s *Survey) Read(ctx context.Context, m *redislock.LockManager, pattern string) *Reading {
	r := &Reading{}
	began := time.Now()
	holders, lines := make(map[string]sighting, len(s.holders)), make(map[string]bool)
	var failures []error
	for info, err := range m.Locks(ctx, pattern) {
		if err != nil {
			failures = append(failures, err)
			continue
		}
		l := Lock{Info: info}
		for _, p := range info.Holders {
			seen, known := s.holders[p.ID]
			if !known {
				seen.first = info.At
				if s.lines[info.Key] {
					r.Handovers++
				}
			}
			if !p.Since.IsZero() {
				seen.first = p.Since
			}
			seen.last = info.At
			holders[p.ID] = seen
			l.For = max(l.For, info.At.Sub(seen.first))
		}
		if info.QueueLen > 0 {
			lines[info.Key] = true
			r.Contended++
		}
		r.Waiting += info.QueueLen
		r.Locks = append(r.Locks, l)
	}
	r.At, r.Err = time.Now(), errors.Join(failures...)
	r.Took = r.At.Sub(began)
	if !s.last.IsZero() {
		r.Since = r.At.Sub(s.last)
	}
	if r.Err != nil && len(r.Locks) == 0 {
		return r // the next reading is compared with the previous one
	}
	if r.Err != nil { // a missing holder may still hold its lock
		for id, seen := range s.holders {
			if _, again := holders[id]; !again && r.At.Sub(seen.last) < remembered {
				holders[id] = seen
			}
		}
	}
	s.holders, s.lines, s.last = holders, lines, r.At
	return r
}
