// Package ticketstate tracks the request in flight for one lease, and what Redis may store for it. It has no clock and
// does no I/O: package queue reports events, and some of them return what to do next.
//
// Invariant: once an acquire was sent, CleanUp does not return Forget until an event has shown that Redis stores
// nothing for the lease.
package ticketstate

// A State is the state of one ticket. The zero value is a ticket that Redis knows nothing about.
type State struct {
	request  request
	position Position
	facts    facts
}

// A request is what is in flight for a ticket. Copies of a hedged request count as one.
type request uint8

const (
	idle      request = iota
	acquiring         // an acquire, or a local handover's call that takes the ticket out of the queue or puts it back
	releasing
)

func (r request) String() string { return [...]string{"idle", "acquiring", "releasing"}[r] }

// A Position is what Redis has reported about the waiter ahead in the queue.
type Position uint8

// The positions of a waiter.
const (
	Unknown     Position = iota // the ticket is the first, or nothing was reported
	BehindOwn                   // directly behind another waiter of this manager
	BehindOther                 // behind a waiter of another manager, and nothing more is known
	HeldBack                    // it has the key, and the restart guard holds back the grant
)

// String returns the name of the position.
func (p Position) String() string {
	return [...]string{"unknown", "behind own", "behind other", "held back"}[p]
}

// facts is a set of independent flags, each for one thing that Redis has done or may have done for the ticket.
type facts uint8

const (
	mayBeStored  facts = 1 << iota // the key may hold the ticket's value, or the queue its member
	joined                         // the queue may hold the ticket's member
	mayOwnValue                    // the ticket itself may have put its value in the key
	needsConfirm                   // a grant arrived while a request was in flight
	repeated                       // an acquire was sent more than once, and may be answered at any time
	joinRepeated                   // a join was sent more than once
	needsUndo                      // a late acquire may have left something that the release has missed
	requeued                       // the ticket has rejoined the queue on its own
)

func (s *State) has(f facts) bool { return s.facts&f != 0 }

func (s *State) set(f facts, to bool) {
	s.facts &^= f
	if to {
		s.facts |= f
	}
}

// Next is the step that package queue must take after an event.
type Next uint8

// The steps that may follow an event.
const (
	Nothing Next = iota // nothing to do, or wait for the reply to the request in flight
	Confirm             // send an acquire, to learn whether the ticket holds or waits
	Release             // send a release
	Forget              // nothing of the ticket is left in Redis
)

// String returns the name of the step.
func (n Next) String() string { return [...]string{"nothing", "confirm", "release", "forget"}[n] }

// Acquiring reports whether an acquire is in flight, or a local handover's call about the ticket's place.
func (s *State) Acquiring() bool { return s.request == acquiring }

// Releasing reports whether the release was sent.
func (s *State) Releasing() bool { return s.request == releasing }

// Idle reports whether no request is in flight.
func (s *State) Idle() bool { return s.request == idle }

// Position returns what the last reply to a join reported.
func (s *State) Position() Position { return s.position }

// Joined reports whether the queue may hold the ticket's member.
func (s *State) Joined() bool { return s.has(joined) }

// Owns reports whether the ticket may itself have put its value in the key.
func (s *State) Owns() bool { return s.has(mayOwnValue) }

// InDoubt reports whether the ticket may have got the key while a request was in flight, and so must be confirmed.
func (s *State) InDoubt() bool { return s.has(needsConfirm) }

// Repeated reports whether a copy of an acquire may run at any time.
func (s *State) Repeated() bool { return s.has(repeated) }

// JoinRepeated reports whether a copy of a join may run at any time.
func (s *State) JoinRepeated() bool { return s.has(joinRepeated) }

// Requeued reports whether the ticket has rejoined the queue on its own.
func (s *State) Requeued() bool { return s.has(requeued) }

// Fresh reports whether Redis knows nothing of the ticket, and no late request can change that.
func (s *State) Fresh() bool { return !s.has(mayBeStored | joined | repeated) }

// Quiet reports whether nothing is in flight that may put the ticket into the queue, or find it there.
func (s *State) Quiet() bool { return !s.Acquiring() && !s.has(repeated|needsConfirm|needsUndo) }

// AcquireSent records an acquire. It reports whether the key may hold the ticket's value from before.
func (s *State) AcquireSent() (uncertain bool) {
	uncertain = s.has(mayBeStored)
	s.request = acquiring
	s.set(mayBeStored, true)
	return uncertain
}

// HandoverCallSent records a local handover's call about the ticket's place.
func (s *State) HandoverCallSent() { s.request = acquiring }

// Answered records that an acquire or a handover call is no longer in flight.
func (s *State) Answered() {
	if s.request == acquiring {
		s.request = idle
	}
}

// SentAgain records that Redis may run more than one copy of an acquire.
func (s *State) SentAgain(join bool) {
	s.set(repeated, true)
	s.set(joinRepeated, join || s.has(joinRepeated))
}

// NoEffect records that an acquire has neither taken the key nor joined the queue.
func (s *State) NoEffect() { s.set(mayBeStored, s.has(joined)) }

// MayHaveSet records that an acquire or a grant has put the ticket's value in the key, or may have.
func (s *State) MayHaveSet() { s.set(mayOwnValue, true) }

// MayHaveJoined records that a join has run, or may have.
func (s *State) MayHaveJoined() { s.set(joined, true) }

// Refused records the reply that another holder has the key. A grant that arrived meanwhile may be newer.
func (s *State) Refused() { s.set(mayOwnValue, s.has(mayOwnValue) && s.has(needsConfirm)) }

// Queued records where a join has found the ticket.
func (s *State) Queued(p Position) { s.position = p }

// Granted records that the ticket is the holder. A request that is still in flight may put it back into the queue.
func (s *State) Granted() {
	s.set(mayOwnValue, true)
	s.set(joined, s.Acquiring() || s.has(joinRepeated))
}

// GrantedAfterLeaving records a grant for a waiter that has left. A pending answer will not reflect it.
func (s *State) GrantedAfterLeaving() {
	s.set(mayOwnValue|mayBeStored, true)
	s.set(needsConfirm, s.Acquiring())
}

// Doubted records that a waiter may have become the holder.
func (s *State) Doubted() Next {
	s.set(needsConfirm, s.Acquiring())
	if s.Acquiring() {
		return Nothing
	}
	return Confirm
}

// PlaceLost records that the queue may have lost a waiter, which has to rejoin on its own.
func (s *State) PlaceLost() Next {
	s.set(requeued, true)
	if s.Acquiring() {
		return s.Doubted()
	}
	return Confirm
}

// OthersChecked records that another waiter was checked since the ticket rejoined on its own. From then on, its place stands
// for those of the others again.
func (s *State) OthersChecked() { s.set(requeued, false) }

// TakenOut records that a local handover has taken the ticket out of the queue.
func (s *State) TakenOut() { s.set(mayBeStored|joined|needsConfirm, false) }

// PutBack records that a local handover is returning the ticket to the queue.
func (s *State) PutBack() { s.set(mayBeStored|joined, true) }

// LateReply records that a copy of an acquire has run after another one was answered.
func (s *State) LateReply(join bool) {
	s.set(mayBeStored, true)
	s.set(joined, join || s.has(joined))
}

// LateReplyAfterLeaving records that a copy of an acquire has run during the ticket's cleanup, possibly after the release.
func (s *State) LateReplyAfterLeaving() { s.set(needsUndo, true) }

// Lost records that another holder may have the key by now, even if it has the ticket's value.
func (s *State) Lost() { s.set(mayOwnValue, false) }

// HoldEnded records the end of a lease that was held, whether or not it had the key by an acquire of its own.
func (s *State) HoldEnded() { s.set(mayBeStored, true) }

// CleanUp returns the next step for a leaving ticket. A chosen value, which others may use too, is released only if it
// is the ticket's own. If the result is Release, the release counts as in flight.
func (s *State) CleanUp(chosen bool) Next {
	switch {
	case !s.Idle():
		return Nothing
	case s.has(mayBeStored) && (s.has(joined|mayOwnValue) || !chosen):
		s.request = releasing
		return Release
	}
	return Forget
}

// LeftQueue records that a release has taken the ticket out of the queue, and left alone a key that has its value.
func (s *State) LeftQueue() {
	if s.request == releasing {
		s.request = idle
	}
	s.set(mayBeStored|joined, false)
}

// Forgotten records the end of the ticket. It returns Release, once, if a late acquire has to be undone.
func (s *State) Forgotten() Next {
	undo := s.has(needsUndo)
	s.set(mayBeStored|joined|needsUndo, false)
	if undo {
		return Release
	}
	return Nothing
}
