package lock

import "time"

// A Line has the leases of this manager that wait for one key, in the order in which they came. A Backend embeds it in
// what it keeps for the key. It is guarded by the manager's mutex.
type Line struct {
	List
	Key       string    // in Redis
	Contended time.Time // when the key was last found taken
	Holder    *Lease    // holds the key here; nil if none does, or if the backend does not track that

	lastHolder *HolderInfo       // nil until Redis has named a holder
	notice     *ContentionNotice // nil until somebody has had to wait
}

// ContentionMemory is how long a key that was found taken is remembered as contended.
const ContentionMemory = time.Second

// ExceedsMaxQueue reports whether as many callers wait in a line as WithMaxQueue allows, so that the lease is refused.
// mayBeFree says that the first of them may get the key without waiting.
func (l *Lease) ExceedsMaxQueue(ln *Line, mayBeFree bool) bool {
	queued := ln.Length
	if mayBeFree {
		queued--
	}
	return l.table.Opts.MaxQueue > 0 && !l.Try && queued >= l.table.Opts.MaxQueue
}

// OldestWaiter returns the first lease in the line that is not a candidate, or nil. A standby is meant to wait.
func (ln *Line) OldestWaiter() *Lease {
	l := ln.First
	for l != nil && l.IsForLeader() {
		l = l.Next
	}
	return l
}

// IsForLeader reports whether the lease is that of a leader, or of a caller that waits to become one.
func (l *Lease) IsForLeader() bool { return l.caller != nil && l.caller.verb == CallLead }

// A HolderInfo records the holder of a key as Redis last reported it.
type HolderInfo struct {
	Holder    string        // the owner value; empty: none was seen
	Remaining time.Duration // of its lease; negative if it never ends
	At        time.Time
}

// RecordHolder records the holder that Redis has reported. It ignores an empty holder.
func (ln *Line) RecordHolder(holder string, remaining time.Duration, now time.Time) {
	if holder != "" {
		if ln.lastHolder == nil {
			ln.lastHolder = new(HolderInfo)
		}
		*ln.lastHolder = HolderInfo{holder, remaining, now}
	}
}

// LastHolder returns the last sighting, or the zero Sighting if there is none.
func (ln *Line) LastHolder() HolderInfo {
	if ln.lastHolder == nil {
		return HolderInfo{}
	}
	return *ln.lastHolder
}

// A ContentionNotice tells the holder of a line's key that this manager has a waiter.
type ContentionNotice struct {
	due, sent time.Time
	holder    string // when it was sent, as far as that was known

	note   map[string]string // see RecordNote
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

// MarkTaken records that the key has another holder, or that others want it.
func (ln *Line) MarkTaken(now time.Time) { ln.Contended = now }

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

// RecordNote records the holder's note, for the observers.
func (n *ContentionNotice) RecordNote(note map[string]string, asOf time.Time) {
	n.note, n.noteAt = note, asOf
}

// RecordOthers sets what Line.Others returns.
func (n *ContentionNotice) RecordOthers(joined []int64, asOf time.Time) {
	n.others, n.othersAt = joined, asOf
}
