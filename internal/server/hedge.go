package server

import "time"

// Hedge counts the copies of one request that are under way.
type Hedge struct {
	N        int
	Answered bool      // one of them was answered
	Aside    bool      // one of them was refused or has failed, and is about to be sent again
	next     time.Time // the earliest time for another copy; zero: any time
}

// Decides records that a copy was answered or has failed, and reports whether that outcome counts. The first answer
// counts, or else the last failure.
func (h *Hedge) Decides(failed bool) bool {
	h.N--
	if h.Answered || failed && h.N > 0 {
		return false
	}
	h.Answered = true
	return true
}

// Keep reports whether a refused or failed copy is sent again although others, which may never be answered, are under
// way. One such copy is enough.
func (h *Hedge) Keep() bool {
	kept := !h.Aside
	h.Aside = true
	return kept
}

// IsAnswered reports whether another copy was answered before this one was sent. If so, this one is dropped.
func (a *Attempt) IsAnswered() bool {
	if a.Hedge == nil || !a.Hedge.Answered {
		return false
	}
	a.Hedge.N--
	return true
}

// IsNeeded reports whether a failed extension is sent again.
func (a *Attempt) IsNeeded() bool {
	return !a.Hedge.Answered && (a.Hedge.N <= 1 || a.Hedge.Keep())
}

// Up to CopiesAtOnce copies are sent, each over another connection, as soon as the earlier ones have stalled. After
// that the delay doubles with each copy, up to MaxCopies: a client may keep many dead connections, and Redis may be
// stalled.
const (
	CopiesAtOnce = 3
	MaxCopies    = 8
)

// More reports whether to make another copy now and, if not, when one may be due.
func (h *Hedge) More(now time.Time, stall time.Duration, most int) (bool, time.Time) {
	switch {
	case h.Answered || h.N >= most:
		return false, time.Time{}
	case h.N < CopiesAtOnce:
	case h.next.IsZero():
		h.next = now.Add(stall)
		return false, h.next
	case now.Before(h.next):
		return false, h.next
	default:
		h.next = now.Add(stall << (h.N - CopiesAtOnce + 1))
	}
	h.N++
	return true, h.next
}

// IsOpen reports whether no copy of the request was answered.
func (a *Attempt) IsOpen() bool { return a.Hedge == nil || !a.Hedge.Answered }
