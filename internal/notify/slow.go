package notify

import (
	"time"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/lock"
)

// slowWaits finds long waits, with one timer for all of them. It is guarded by the manager's mutex.
type slowWaits struct {
	timer  base.Timer          // runs logSlowWaits
	logged map[string]slowWait // the last wait that was logged, by key
}

type slowWait struct {
	seq uint64 // the lease's Seq
	at  time.Time
}

// maxSlowWarnings is how many slow waits are logged at once. The others are logged a little later.
const maxSlowWarnings = 10

// OnWait starts the timer for slow waits, if WithSlowWait is set and the timer is not running.
func (nt *Notifier) OnWait(l *lock.Lease) {
	if nt.Opts.SlowWait > 0 && !l.IsForLeader() {
		nt.slow.timer.Arm(nt.Opts.SlowWait)
	}
}

// stop ends the timer when nobody waits any more.
func (s *slowWaits) stop() {
	s.logged = nil
	s.timer.Stop()
}

// logSlowWaits logs long waits, and sets the timer for the next one. It looks only at the longest wait of each line.
func (nt *Notifier) logSlowWaits() {
	s, d, now := &nt.slow, nt.Opts.SlowWait, time.Now()
	if nt.Closed() {
		return
	}
	logged := make(map[string]slowWait)
	var slow []*lock.Lease
	next := time.Time{}
	nt.Lines(func(ln *lock.Line) {
		l := ln.OldestWaiter()
		if l == nil {
			return
		}
		due := l.Began.Add(d)
		if last, ok := s.logged[ln.Key]; ok {
			logged[ln.Key] = last
			if again := last.at.Add(d); again.After(due) {
				due = again
			}
			if last.seq == l.Seq {
				due = now.Add(d) // the next waiter may have waited just as long
			}
		}
		if !due.After(now) && len(slow) < maxSlowWarnings {
			slow = append(slow, l)
			logged[ln.Key] = slowWait{l.Seq, now}
			due = now.Add(d)
		}
		if next.IsZero() || due.Before(next) {
			next = due
		}
	})
	s.logged = logged
	if !next.IsZero() {
		s.timer.Arm(max(next.Sub(now), d/10))
	}
	for _, l := range slow {
		nt.logSlowWait(l, now)
	}
}

// logSlowWait logs a long wait, once the holder is known.
func (nt *Notifier) logSlowWait(l *lock.Lease, now time.Time) {
	args := []any{"key", l.Key, "waited", now.Sub(l.Began).Round(time.Millisecond), "waiters", l.Line.Length}
	nt.backend.DescribeHolder(l, now, func(holder []any) {
		if !nt.Closed() { // Close has ended all waits
			nt.Warn("a caller has waited a long time", append(args, holder...)...)
		}
	})
}
