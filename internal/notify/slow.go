package notify

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// slowWaits finds long waits, with one timer for all of them. It is guarded by the manager's mutex.
type slowWaits struct {
	timer   *time.Timer
	running bool
	told    map[string]slowWait // the last wait that was logged, by key
}

type slowWait struct {
	seq uint64 // of the lock
	at  time.Time
}

// maxSlow is how many warnings there are at once. The others come a little later.
const maxSlow = 10

// Waits makes sure that the timer fires once the lock has waited for a long time.
func (w *Notifier) Waits(t *lock.Lease) {
	if s := &w.slow; w.Opts.SlowWait > 0 && !s.running && !t.IsCandidate() {
		s.set(w, w.Opts.SlowWait)
	}
}

func (s *slowWaits) set(w *Notifier, wait time.Duration) {
	s.running = true
	if s.timer == nil {
		s.timer = w.Mu.After(wait, w.findSlow)
	} else {
		s.timer.Reset(wait)
	}
}

// stop ends the timer when the manager is closed.
func (s *slowWaits) stop() {
	if s.timer != nil {
		s.timer.Stop()
	}
}

// findSlow logs long waits, and sets the timer for the next one. It looks only at the longest wait of each line.
func (w *Notifier) findSlow() {
	s, d, now := &w.slow, w.Opts.SlowWait, time.Now()
	s.running = false
	if w.Closed() {
		return
	}
	told := make(map[string]slowWait)
	var slow []*lock.Lease
	next := time.Time{}
	w.Lines(func(ln *lock.Line) {
		t := ln.LongestWait()
		if t == nil {
			return
		}
		due := t.Began.Add(d)
		if last, ok := s.told[ln.Key]; ok {
			told[ln.Key] = last
			if again := last.at.Add(d); again.After(due) {
				due = again
			}
			if last.seq == t.Seq {
				due = now.Add(d) // the next waiter may have waited just as long
			}
		}
		if !due.After(now) && len(slow) < maxSlow {
			slow = append(slow, t)
			told[ln.Key] = slowWait{t.Seq, now}
			due = now.Add(d)
		}
		if next.IsZero() || due.Before(next) {
			next = due
		}
	})
	s.told = told
	if !next.IsZero() {
		s.set(w, max(next.Sub(now), d/10))
	}
	for _, t := range slow {
		w.logSlowWait(t, now)
	}
}

// logSlowWait logs a long wait, once the holder is known.
func (w *Notifier) logSlowWait(t *lock.Lease, now time.Time) {
	args := []any{"key", t.Key, "waited", now.Sub(t.Began).Round(time.Millisecond), "waiters", t.Line.Length}
	const text = "a caller has waited a long time"
	w.backend.WhoHolds(t, now, func(holder []any) {
		if !w.Closed() { // else nobody waits any more
			w.Warn(text, append(args, holder...)...)
		}
	})
}
