package server

// A Hedge counts the copies of one request that are in flight.
type Hedge struct {
	Copies   int
	Answered bool // a copy was answered
	Retrying bool // a refused or failed copy is about to be resent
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

// A request is copied whenever its latest copy stalls, up to MaxCopies. The pipeline.Budget decides when a copy is sent.
const (
	MaxCopies = 8
	FewCopies = 3 // for a request that no caller waits for
)

// addCopy reports whether a stalled attempt is to be copied now, and counts the copy. Each attempt is copied once.
func (a *Attempt) addCopy(limit int) bool {
	if a.Hedge == nil {
		a.Hedge = &Hedge{Copies: 1}
	}
	if a.copied || a.Hedge.Answered || a.Hedge.Copies >= limit {
		return false
	}
	a.copied = true
	a.Hedge.Copies++
	return true
}

// NoCopyAnswered reports whether no copy of the request was answered.
func (a *Attempt) NoCopyAnswered() bool { return a.Hedge == nil || !a.Hedge.Answered }
