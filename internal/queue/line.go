package queue

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/polling"
	"github.com/redislock/redislock/internal/protocol"
)

// A line is this manager's part of the line for one key: the callers that wait here, in the order in which they came.
// The line of all processes is the queue in Redis. It is guarded by the manager's mutex.
//
// Invariants:
//   - at most one batch of acquires of a line is under way, and newcomers are
//     held back until it is answered, so that they join in the order in which
//     they called;
//   - within that batch, a join that is refused or lost is not overtaken: see op.ahead;
//   - unsent waiters are the last in the line;
//   - a line with waiters has recheckAt set, or an acquire for one of them under
//     way, or delays its joins: no wake-up can be lost for good;
//   - a line is in its slot for as long as it has waiters or acquires
//     under way, and for lock.LineMemory after it was last found contended.
type line struct {
	lock.Line
	slot *slot

	lockArg any               // the key, as an argument of commands
	args    *protocol.KeyArgs // the key arguments of scripts; nil until needed

	unsent *ticket // the first waiter not yet sent to Redis; nil if all were sent

	acquiring    int32 // acquires under way for waiters
	trying       int32 // acquires under way for TryLock
	claiming     bool  // the one under way is a claim
	recheckAgain bool  // something happened while a recheck was under way
	watched      bool  // subscribed to the key's events

	holdTime  time.Duration // for how long callers here keep the lock, once some have passed it on
	waitState *waitState    // nil: nobody has had to wait

	firstTicket ticket // of the first lease; most lines never have another, so this saves an allocation

}

// waitState is the state that a line needs only if somebody has to wait in it: when to recheck the line, and whether it
// stands still.
type waitState struct {
	timer     *time.Timer   // runs tick
	tickAt    time.Time     // when the timer fires; zero: it is not set
	setAt     time.Time     // when the timer was set
	recheckAt time.Time     // when to recheck the line; zero: not set
	shortest  time.Duration // the shortest lease that may be handed out ahead of us

	watchAt    time.Time     // when to subscribe to the key's events; zero: not set
	movedAt    time.Time     // when a waiter here last became the holder
	extraQuiet time.Duration // added to quiet; grows each time watching is given up
	noise      int32         // events in a row that freed nothing
	noiseAt    time.Time     // when the last of them came

	joinDelay *time.Timer // while it is set, newcomers are held back: see delayJoins

	turns  polling.Turns // with WithPolling, as the next
	queued bool          // the waiters are known to be behind a holder

	losses int // how often the queue in Redis was found to have lost the waiters
}

// waiting returns the state of a line in which somebody has to wait.
func (ln *line) waiting() *waitState {
	if ln.waitState == nil {
		ln.waitState = new(waitState)
	}
	return ln.waitState
}

// moved records that a local waiter has become the holder. That does not matter until somebody has had to wait.
func (ln *line) moved(now time.Time) {
	if ln.waitState != nil {
		ln.waitState.movedAt = now
	}
}

// stopTimer cancels the next recheck of a line that has ended.
func (ln *line) stopTimer() {
	if ln.waitState != nil && ln.waitState.timer != nil {
		ln.waitState.timer.Stop()
	}
}

// lineIn returns the line for a key, a new one if need be.
func (be *Backend) lineIn(sl *slot, key string) *line {
	ln := sl.lines[key]
	if ln == nil {
		ln = newLine(key, sl)
		sl.lines[key] = ln
	}
	return ln
}

func newLine(key string, sl *slot) *line {
	arg := sl.lockArg
	if !sl.wasLast(key) {
		arg = key
	}
	return &line{Line: lock.Line{Key: key}, slot: sl, lockArg: arg}
}

// first and last return the waiters at the ends of the line, or nil.
func (ln *line) first() *ticket { return ticketOf(ln.First) }
func (ln *line) last() *ticket  { return ticketOf(ln.Last) }

// scriptKeys returns the script arguments that name the keys. They are built on demand, since many lines never need
// them.
func (ln *line) scriptKeys() []any { return ln.keyArgs().All() }

func (ln *line) keyArgs() *protocol.KeyArgs {
	if ln.args == nil {
		ln.args = protocol.NewKeyArgs(ln.Key, ln.lockArg, ln.slot.fence, ln.slot.absent)
	}
	return ln.args
}

// queueArg returns the argument that names the queue, which is all that a simple release needs. The slot keeps the
// arguments of one key, which saves three allocations for each lock of a key that is used again and again.
func (ln *line) queueArg() any {
	sl := ln.slot
	if !sl.wasLast(ln.Key) {
		sl.lockArg, sl.queueArg = ln.lockArg, protocol.QueueOf(ln.Key)
	}
	return sl.queueArg
}

// wasLast reports whether the slot has kept the arguments of the key.
func (sl *slot) wasLast(key string) bool { return sl.lockArg == key }

// firstInQueue returns the first waiter that stands in the queue in Redis.
func (ln *line) firstInQueue() *ticket { return ln.joinedBeside(nil) }

// joinedBeside returns the first waiter in the queue apart from other.
func (ln *line) joinedBeside(other *ticket) *ticket {
	return ln.firstJoined(func(t *ticket) bool { return t != other })
}

// neverLeft returns the first waiter that stands in the queue and has not taken its place there again by itself.
func (ln *line) neverLeft() *ticket {
	return ln.firstJoined(func(t *ticket) bool { return !t.status.Requeued() })
}

// firstJoined returns the first waiter that stands in the queue and satisfies the predicate, or nil.
func (ln *line) firstJoined(is func(*ticket) bool) *ticket {
	for t := ln.first(); t != ln.unsent; t = t.next() {
		if t.status.Joined() && is(t) {
			return t
		}
	}
	return nil
}

// sendAgain marks a waiter that is not in the queue as unsent, ahead of those that came after it. An earlier waiter may
// be marked already.
func (ln *line) sendAgain(t *ticket) {
	if ln.unsent == nil || t.Seq < ln.unsent.Seq {
		ln.unsent = t
	}
}

// refuseUnsent fails the waiters that have not been sent to Redis.
func (ln *line) refuseUnsent(err error) {
	for ln.unsent != nil {
		ln.unsent.Abandon(err)
	}
}

// seemsFree reports whether a plain claim is worth a try: nobody waits or is being served here, and the key was not
// found taken recently.
func (ln *line) seemsFree(now time.Time) bool {
	return ln.acquiring == 0 && ln.firstInQueue() == nil && now.Sub(ln.Contended) > lock.LineMemory
}

// lossesOf returns how often the queue of a ticket's key was found lost, for as long as waiters here stand in it.
func lossesOf(t *ticket) int {
	if ln := t.openLine(); ln != nil && ln.waitState != nil {
		return ln.waitState.losses
	}
	return 0
}

// recordHold records how long a local holder has had the lock.
func (ln *line) recordHold(d time.Duration) {
	if ln.holdTime == 0 {
		ln.holdTime = d
	}
	ln.holdTime = max(1, ln.holdTime+(d-ln.holdTime)/4)
}

func (ln *line) delaysJoins() bool { return ln.waitState != nil && ln.waitState.joinDelay != nil }
