package lock

import "time"

// Stats mirrors the public type, which documents the fields.
type Stats struct {
	Counts
	Classes       map[string]Counts
	Requests      int
	NodesAway     int
	EventsDropped uint64
}

// Counts mirrors the public type, which documents the fields.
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

// counters has the counts of one class of keys. It is guarded by the manager's mutex.
type counters struct {
	class string
	Counts
}

// maxClasses is how many classes are counted separately.
const maxClasses = 100

// otherClass is the class of all keys whose own class appears after maxClasses is reached.
const otherClass = "other"

func (table *Table) countersOf(class string) *counters {
	c := table.classes[class]
	if c == nil && len(table.classes) >= maxClasses {
		class, c = otherClass, table.classes[otherClass]
	}
	if c == nil {
		c = &counters{class: class}
		table.classes[class] = c
	}
	return c
}

// Stats returns the manager's statistics, even after Close.
func (table *Table) Stats() Stats {
	if table.IsNone() {
		return Stats{}
	}
	table.Mu.Lock()
	defer table.Mu.Unlock()
	now := time.Now()
	for _, counts := range table.classes {
		counts.OldestWait = 0
	}
	table.backend.Lines(func(ln *Line) {
		if l := ln.OldestWaiter(); l != nil {
			counts := l.firstCaller().counters
			counts.OldestWait = max(counts.OldestWait, now.Sub(l.Began))
		}
	})
	s := Stats{EventsDropped: table.droppedEvents}
	s.Requests, s.NodesAway = table.backend.Load(now)
	if table.Opts.Class != nil {
		s.Classes = make(map[string]Counts, len(table.classes))
	}
	for class, counts := range table.classes {
		s.Counts = s.Add(counts.Counts)
		if s.Classes != nil {
			s.Classes[class] = counts.Counts
		}
	}
	return s
}

// Add returns the sums of c and o, with the longer OldestWait. It can combine the counts of several managers.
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

// firstCaller returns the caller of a waiting lease; for a group of readers, the caller of its first member.
func (l *Lease) firstCaller() *Lock {
	if l.IsGroup() {
		return l.Group.Members[0].caller
	}
	return l.caller
}

// Pending returns the number of scheduled renewals and waiting multi-key locks. It is for tests.
func (table *Table) Pending() int { return len(table.renewals.entries) + table.multiKeys.Length }
