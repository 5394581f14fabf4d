package witness

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// slowWaits finds those who wait for long, by one timer for all. Guarded by the manager's
// mutex.
type slowWaits struct {
	timer   *time.Timer
	running bool
	told    map[string]slowWait // by key: the last of whom the log was told
}

type slowWait struct {
	seq uint64 // of the lock
	at  time.Time
}

// maxSlow is how many warnings there are at once. The others come a little later.
const maxSlow = 10

// Waits has the timer run when the lock has waited for long.
func (m *Witness) Waits(*lock.Tenure) {
	if s := &m.slow; m.Opts.SlowWait > 0 && !s.running {
		s.set(m, m.Opts.SlowWait)
	}
}

func (s *slowWaits) set(m *Witness, wait time.Duration) {
	s.running = true
	if s.timer == nil {
		s.timer = time.AfterFunc(wait, m.findSlow)
	} else {
		s.timer.Reset(wait)
	}
}

// stop is for a manager that is closed.
func (s *slowWaits) stop() {
	if s.timer != nil {
		s.timer.Stop()
	}
}

// findSlow has the log told of those who have waited for long, and sets the timer for the
// next. Whoever came first to a line here is its first, so nobody else is looked at.
func (m *Witness) findSlow() {
	m.Mu.Lock()
	defer m.Exit()
	s, d, now := &m.slow, m.Opts.SlowWait, time.Now()
	s.running = false
	if m.Closed {
		return
	}
	told := make(map[string]slowWait)
	var slow []*lock.Tenure
	next := time.Time{}
	m.Lines(func(ln *lock.Line) {
		l := ln.First
		if l == nil {
			return
		}
		due := l.Began.Add(d)
		if last, ok := s.told[ln.Key]; ok {
			told[ln.Key] = last
			if again := last.at.Add(d); again.After(due) {
				due = again
			}
			if last.seq == l.Seq {
				due = now.Add(d) // who comes after it may have waited for as long
			}
		}
		if !due.After(now) && len(slow) < maxSlow {
			slow = append(slow, l)
			told[ln.Key] = slowWait{l.Seq, now}
			due = now.Add(d)
		}
		if next.IsZero() || due.Before(next) {
			next = due
		}
	})
	s.told = told
	if !next.IsZero() {
		s.set(m, max(next.Sub(now), d/10))
	}
	for _, l := range slow {
		m.tellSlow(l, now)
	}
}

// tellSlow logs that a lock has waited for long, once it is known for whom.
func (m *Witness) tellSlow(l *lock.Tenure, now time.Time) {
	args := []any{"key", l.Key, "waited", now.Sub(l.Began).Round(time.Millisecond), "waiters", l.Line.Length}
	const text = "a caller has waited for long"
	m.keeper.WhoHolds(l, now, func(holder []any) {
		if !m.Closed { // else nobody waits any more
			m.Warn(text, append(args, holder...)...)
		}
	})
}
