package server

import "time"

// Hedge counts the copies of one request that are under way.
type Hedge struct {
	Copies   int
	Answered bool      // one of them was answered
	Retrying bool      // one of them was refused or has failed, and is about to be sent again
	next     time.Time // the earliest time for another copy; zero: any time
}

// RecordOutcome records that a copy was answered or has failed, and reports whether that outcome counts. The first answer
// counts, or else the last failure.
func (h *Hedge) RecordOutcome(failed bool) bool {
	h.Copies--
	if h.Answered || failed && h.Copies > 0 {
		return false
	}
	h.Answered = true
	return true
}

// ClaimRetry reports whether a refused or failed copy is sent again although others, which may never be answered, are under
// way. One such copy is enough.
func (h *Hedge) ClaimRetry() bool {
	kept := !h.Retrying
	h.Retrying = true
	return kept
}

// DropIfAnswered reports whether another copy was answered before this one was sent. If so, this one is dropped.
func (a *Attempt) DropIfAnswered() bool {
	if a.Hedge == nil || !a.Hedge.Answered {
		return false
	}
	a.Hedge.Copies--
	return true
}

// ShouldRetry reports whether a failed extension is sent again.
func (a *Attempt) ShouldRetry() bool {
	return !a.Hedge.Answered && (a.Hedge.Copies <= 1 || a.Hedge.ClaimRetry())
}

// Up to ImmediateCopies copies are sent, each over another connection, as soon as the earlier ones have stalled. After
// that the delay doubles with each copy, up to MaxCopies: a client may keep many dead connections, and Redis may be
// stalled.
const (
	ImmediateCopies = 3
	MaxCopies       = 8
)

// nextCopy reports whether to make another copy now and, if not, when one may be due.
func (h *Hedge) nextCopy(now time.Time, stall time.Duration, limit int) (bool, time.Time) {
	switch {
	case h.Answered || h.Copies >= limit:
		return false, time.Time{}
	case h.Copies < ImmediateCopies:
	case h.next.IsZero():
		h.next = now.Add(stall)
		return false, h.next
	case now.Before(h.next):
		return false, h.next
	default:
		h.next = now.Add(stall << (h.Copies - ImmediateCopies + 1))
	}
	h.Copies++
	return true, h.next
}

// IsUnanswered reports whether no copy of the request was answered.
func (a *Attempt) IsUnanswered() bool { return a.Hedge == nil || !a.Hedge.Answered }
