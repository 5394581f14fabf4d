package server

import "time"

// A Hedge counts the copies of one request that are in flight.
type Hedge struct {
	Copies   int
	Answered bool      // a copy was answered
	Retrying bool      // a refused or failed copy is about to be resent
	next     time.Time // the earliest time for another copy; zero: any time
}

// RecordOutcome records that a copy was answered or has failed, and reports whether that outcome counts. The first answer
// counts, or else the last failure.
func (h *Hedge) RecordOutcome(failed bool) bool {
	h.Copies--
	if h.Answered || (failed && h.Copies > 0) {
		return false
	}
	h.Answered = true
	return true
}

// ClaimRetry reports whether a refused or failed copy should be resent while other copies, which may never be answered,
// are in flight. Only one copy at a time is resent.
func (h *Hedge) ClaimRetry() bool {
	kept := !h.Retrying
	h.Retrying = true
	return kept
}

// DropIfAnswered reports whether another copy of the request was answered. If so, this unsent copy is no longer counted.
func (a *Attempt) DropIfAnswered() bool {
	if a.Hedge == nil || !a.Hedge.Answered {
		return false
	}
	a.Hedge.Copies--
	return true
}

// ShouldRetry reports whether this copy of a failed extension should be resent.
func (a *Attempt) ShouldRetry() bool {
	return !a.Hedge.Answered && (a.Hedge.Copies <= 1 || a.Hedge.ClaimRetry())
}

// Up to ImmediateCopies copies of a request are sent, each over another connection, as soon as the earlier copies have
// stalled. Beyond that the delay doubles with each copy, up to MaxCopies: a client may keep many dead connections, and
// Redis may be stalled.
const (
	ImmediateCopies = 3
	MaxCopies       = 8
)

// nextCopy reports whether to send another copy now, and returns when the next copy may be due, if that is known.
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

// NoCopyAnswered reports whether no copy of the request was answered.
func (a *Attempt) NoCopyAnswered() bool { return a.Hedge == nil || !a.Hedge.Answered }
