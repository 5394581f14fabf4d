package lock

import "time"

// A Line has the leases of this manager that wait for one key, in the order in which they came. A Backend embeds it in
// what it keeps for the key. It is guarded by the manager's mutex.
type Line struct {
	List
	Key       string    // in Redis
	Contended time.Time // when the key was last found taken
	Holder    *Lease    // holds the key here; nil if none does, or if the backend does not track that

	sighting *Sighting         // nil until Redis has named a holder
	notice   *ContentionNotice // nil until somebody has had to wait
}

// LineMemory is how long a key that was found taken is remembered as contended.
const LineMemory = time.Second

// FindsFull reports whether as many callers wait in a line as WithMaxQueue allows, so that the lease is refused.
// mayBeFree says that the first of them may get the key without waiting.
func (l *Lease) FindsFull(ln *Line, mayBeFree bool) bool {
	queued := ln.Length
	if mayBeFree {
		queued--
	}
	return l.table.Opts.MaxQueue > 0 && !l.Try && queued >= l.table.Opts.MaxQueue
}

// LongestWait returns the first lease in the line that is not a candidate, or nil. A standby is meant to wait.
func (ln *Line) LongestWait() *Lease {
	l := ln.First
	for l != nil && l.IsCandidate() {
		l = l.Next
	}
	return l
}

// IsCandidate reports whether the lease is that of a leader, or of a caller that waits to become one.
func (l *Lease) IsCandidate() bool { return l.caller != nil && l.caller.verb == CallLead }

// A Sighting records the holder of a key as Redis last reported it.
type Sighting struct {
	Holder    string        // the owner value; empty: none was seen
	Remaining time.Duration // of its lease; negative if it never ends
	At        time.Time
}

// Sees records the holder that Redis has reported. It ignores an empty holder.
func (ln *Line) Sees(holder string, remaining time.Duration, now time.Time) {
	if holder != "" {
		if ln.sighting == nil {
			ln.sighting = new(Sighting)
		}
		*ln.sighting = Sighting{holder, remaining, now}
	}
}

// Seen returns the last sighting, or the zero Sighting if there is none.
func (ln *Line) Seen() Sighting {
	if ln.sighting == nil {
		return Sighting{}
	}
	return *ln.sighting
}

// A ContentionNotice tells the holder of a line's key that this manager has a waiter.
type ContentionNotice struct {
	due, sent time.Time
	holder    string // when it was sent, as far as that was known

	note   map[string]string // see SawNote
	noteAt time.Time

	others   []int64 // see Line.Others
	othersAt time.Time
}

// noteOf returns the note of a holder for a wait that began at the given time, or nil if none is known.
func (n *ContentionNotice) noteOf(began time.Time) map[string]string {
	if n == nil || n.noteAt.Before(began) {
		return nil
	}
	return n.note
}

// FoundTaken records that the key has another holder, or that others want it.
func (ln *Line) FoundTaken(now time.Time) { ln.Contended = now }

// SetHolder records which lease of this manager holds the key; nil: none.
func (ln *Line) SetHolder(l *Lease) { ln.Holder = l }

// Notice returns the line's contention notice, and makes it if there is none.
func (ln *Line) Notice() *ContentionNotice {
	if ln.notice == nil {
		ln.notice = new(ContentionNotice)
	}
	return ln.notice
}

// Others returns when the waiters of other managers at the front of the queue joined it (see Progress.Joined), and when
// Redis was asked for that; zero: never.
func (ln *Line) Others() (joined []int64, asOf time.Time) {
	if ln.notice == nil {
		return nil, time.Time{}
	}
	return ln.notice.others, ln.notice.othersAt
}

// Due returns when the notice is to be sent, or zero.
func (n *ContentionNotice) Due() time.Time { return n.due }

// Schedule sets what Due returns.
func (n *ContentionNotice) Schedule(at time.Time) { n.due = at }

// Sent records that the notice is on its way to a holder, and is no longer due.
func (n *ContentionNotice) Sent(holder string, now time.Time) {
	n.due, n.sent, n.holder = time.Time{}, now, holder
}

// Last returns the arguments of the last call of Sent.
func (n *ContentionNotice) Last() (holder string, sent time.Time) { return n.holder, n.sent }

// SawNote records the holder's note, for the observers.
func (n *ContentionNotice) SawNote(note map[string]string, asOf time.Time) {
	n.note, n.noteAt = note, asOf
}

// SawOthers sets what Line.Others returns.
func (n *ContentionNotice) SawOthers(joined []int64, asOf time.Time) {
	n.others, n.othersAt = joined, asOf
}
