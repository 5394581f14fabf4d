package lock

import "time"

// Stats is that of the public package, which says what it has.
type Stats struct {
	Counts
	Classes       map[string]Counts
	Requests      int
	NodesAway     int
	EventsDropped uint64
}

// Counts is that of the public package, which says what it has.
type Counts struct {
	Waiting          int
	Held             int
	OldestWait       time.Duration
	Acquired         uint64
	Handovers        uint64
	Queued           uint64
	WaitDuration     time.Duration
	Taken            uint64
	Failed           uint64
	Deadlocks        uint64
	Extended         uint64
	ExtendedLate     uint64
	ExtensionsFailed uint64
	Released         uint64
	Expired          uint64
	TakenAway        uint64
	Broken           uint64
}

// A tally counts for a class of keys. Guarded by the manager's mutex, as all here.
type tally struct {
	class string
	Counts
}

// maxClasses is how many classes are counted apart.
const maxClasses = 100

// otherClass is that of keys whose class came too late.
const otherClass = "other"

func (m *Book) tallyOf(class string) *tally {
	t := m.tallies[class]
	if t == nil {
		if len(m.tallies) >= maxClasses {
			class = otherClass
			if t = m.tallies[class]; t != nil {
				return t
			}
		}
		t = &tally{class: class}
		m.tallies[class] = t
	}
	return t
}

// Stats returns figures on the manager, also after Close.
func (m *Book) Stats() Stats {
	if m.IsNone() {
		return Stats{}
	}
	m.Mu.Lock()
	defer m.Mu.Unlock()
	now := time.Now()
	for _, t := range m.tallies {
		t.OldestWait = 0
	}
	m.keeper.Lines(func(ln *Line) {
		if l := ln.First; l != nil {
			t := l.firstCaller().tally
			t.OldestWait = max(t.OldestWait, now.Sub(l.Began))
		}
	})
	s := Stats{EventsDropped: m.dropped}
	s.Requests, s.NodesAway = m.keeper.Load(now)
	if m.Opts.Class != nil {
		s.Classes = make(map[string]Counts, len(m.tallies))
	}
	for class, t := range m.tallies {
		s.Counts = s.Add(t.Counts)
		if s.Classes != nil {
			s.Classes[class] = t.Counts
		}
	}
	return s
}

// Add returns the sums, of several managers say, and the longer OldestWait.
func (c Counts) Add(o Counts) Counts {
	return Counts{
		Waiting:          c.Waiting + o.Waiting,
		Held:             c.Held + o.Held,
		OldestWait:       max(c.OldestWait, o.OldestWait),
		Acquired:         c.Acquired + o.Acquired,
		Handovers:        c.Handovers + o.Handovers,
		Queued:           c.Queued + o.Queued,
		WaitDuration:     c.WaitDuration + o.WaitDuration,
		Taken:            c.Taken + o.Taken,
		Failed:           c.Failed + o.Failed,
		Deadlocks:        c.Deadlocks + o.Deadlocks,
		Extended:         c.Extended + o.Extended,
		ExtendedLate:     c.ExtendedLate + o.ExtendedLate,
		ExtensionsFailed: c.ExtensionsFailed + o.ExtensionsFailed,
		Released:         c.Released + o.Released,
		Expired:          c.Expired + o.Expired,
		TakenAway:        c.TakenAway + o.TakenAway,
		Broken:           c.Broken + o.Broken,
	}
}

// firstCaller returns the caller of a tenure that waits, or one of its cohort.
func (l *Tenure) firstCaller() *Lock {
	if l.IsCohort() {
		return l.Cohort.Members[0].caller
	}
	return l.caller
}

// Pending returns how many renewals are scheduled and how many locks of several keys are waited for. It is for tests.
func (m *Book) Pending() int { return len(m.renewals.due) + m.bundles.Length }
