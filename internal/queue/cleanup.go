package queue

import (
	"container/list"
	"errors"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/queue/ticketstate"
	"github.com/redislock/redislock/internal/server"
)

// This file removes what Redis may still store for a lease that is ending, or for an orphan, whose lock is already gone.

// cleanUp removes what Redis may store for a leaving lock, unless a request in flight has to be answered first.
func (be *Backend) cleanUp(t *ticket) {
	if t.IsMember() {
		be.forget(t) // Redis knows only the group's lease
		return
	}
	if t.IsConverting() || t.HasHandoverCallInFlight() {
		return
	}
	if t.status.Idle() && !t.written && t.Token == 0 {
		be.forget(t) // should the request still be written, recordWritten undoes it
		return
	}
	switch t.status.CleanUp(t.HasChosenValue()) {
	case ticketstate.Release:
		how := be.releaseModeOf(t)
		be.submit(&op{kind: opRelease, ticket: t, release: how, endsLinger: how == releaseLinger, Attempt: server.Attempt{Since: t.ReleaseStartTime()}})
	case ticketstate.Forget:
		be.forget(t)
	}
}

// releaseModeOf chooses the initial mode of a ticket's release. op.fallBack may change it later.
func (be *Backend) releaseModeOf(t *ticket) releaseMode {
	switch {
	case t.IsInMinHold():
		return releaseMinHold
	case !t.neverQueued() || t.currentLine() != nil:
		return releaseScript
	case t.mayLinger() && be.lingers.byHolder[t] == nil && errors.Is(t.Reason(), errs.ErrReleased) &&
		be.shardOf(t.line.slot).RTT().Latency() < t.Options.LingerFor():
		return releaseLinger
	}
	return releaseFree
}

// neverQueued reports whether the lock was acquired exclusively and, as far as is known, without joining the queue.
func (t *ticket) neverQueued() bool {
	return t.Token != 0 && !t.status.Joined() && t.score == 0 && !t.IsShared()
}

// forget ends a lease that is being released, once Redis stores nothing for it or the release was given up.
func (be *Backend) forget(t *ticket) {
	next := t.status.Forgotten()
	be.unindex(t)
	t.Forget()
	if next == ticketstate.Release {
		be.undoLate(t)
	}
	be.removeLeftover(t)
}

// unindex unregisters the ticket, so that messages that name it no longer find it.
func (be *Backend) unindex(t *ticket) {
	delete(be.lingers.byHolder, t)
	if be.tickets[t.Seq] == t {
		delete(be.tickets, t.Seq)
	}
	be.chosenValues.Remove(t.Lease)
}

// undoLate removes what a late acquire has left in Redis for a lock that is gone or lost. A loss is reported a little
// early, so this waits until the validity that the caller was promised is over.
func (be *Backend) undoLate(t *ticket) {
	if t.Detached { // the key may be in use by another process
		be.dequeue(t)
		return
	}
	t.AfterValidity(func() { be.discard(be.orphanOf(t)) })
}

// recordWritten records that an acquire was written to a connection: its batch has ended, or has stalled after the write.
// If the ticket was forgotten as unwritten and the outcome is unknown, it undoes the acquire, as nothing else would.
func (be *Backend) recordWritten(t *ticket, unknown bool) {
	if !t.written && unknown && t.State() == lock.Gone {
		be.undoLate(t)
	}
	t.written = true
}

// followUp undoes what an acquire whose connection has failed may still do, once the lock has no more use for the
// acquire's owner value. A chosen value may be another lock's by then, and is left to expire.
func (be *Backend) followUp(o *op) {
	t, sentAs := o.ticket, o.sentAs
	if t.HasChosenValue() {
		return
	}
	server.FollowUp(be.Base, t.TTL, func() {
		if !be.undoFormerValue(t, sentAs) && (t.State() == lock.Gone || t.State() == lock.Lost) {
			be.undoLate(t)
		}
	})
}

// undoFormerValue releases what a finished acquire may have left under the value that the ticket had before a conversion.
// It reports whether the acquire was sent with such a value.
func (be *Backend) undoFormerValue(t *ticket, sentAs alias) bool {
	outdated := t.WasConverted() && sentAs.value != t.Value
	if outdated {
		be.discard(be.queuedOrphan(t.orphanAs(sentAs)))
	}
	return outdated
}

// dequeue removes a granted lock from the queue again. A request that raced with the grant found the lock's value in
// the key, could not tell whose it was because others may use the same value, and rejoined the queue. If left there,
// the lock would be granted the key once more, long after it has ended.
func (be *Backend) dequeue(t *ticket) {
	x := t.orphanAs(t.alias())
	x.Chosen, x.Token = true, t.Token // so that the release leaves the key alone
	be.discard(be.queuedOrphan(x))
}

// orphan returns a ticket for cleaning up after a lock that is gone or never existed.
func (be *Backend) orphan(o lock.Orphan) *ticket {
	return newLine(o.Key, be.slotOf(o.Key)).newTicket(be.table.NewOrphan(o))
}

// queuedOrphan is like orphan, for a lock that may also be in the queue.
func (be *Backend) queuedOrphan(o lock.Orphan) *ticket {
	x := be.orphan(o)
	x.status.MayHaveJoined()
	return x
}

// orphanOf returns a cleanup-only ticket with the owner value of t and its place in the queue.
func (be *Backend) orphanOf(t *ticket) *ticket { return be.queuedOrphan(t.orphanAs(t.alias())) }

// orphanAs describes what Redis may store for the ticket under a current or former owner value and mode.
func (t *ticket) orphanAs(as alias) lock.Orphan {
	return lock.Orphan{Key: t.Key, Value: as.value, Share: as.share, Seq: t.Seq, TTL: t.TTL}
}

// A leftover is what Redis may still store for a call that has returned: a place in the queue, or a grant that raced
// with a cancellation. It is cleaned up in the background.
//
// Invariant: a call is not refused because of the leftovers of calls that had returned when it began, unless their
// cleanup takes longer than maxLeftoverWait.

const maxLeftoverWait = time.Second

// leftovers tracks the leftovers of one key. It is guarded by the manager's mutex.
type leftovers struct {
	tickets map[*ticket]bool
	waiting list.List // the func() values to call when no leftover remains
}

// discard releases in the background what Redis stores for a ticket that has no lock.
func (be *Backend) discard(x *ticket) {
	be.addLeftover(x)
	be.submit(&op{kind: opRelease, ticket: x})
}

// addLeftover records that no call waits for the clean-up of a ticket.
func (be *Backend) addLeftover(t *ticket) {
	if t.State() == lock.Gone {
		return
	}
	left := be.leftovers[t.Key]
	if left == nil {
		left = &leftovers{tickets: make(map[*ticket]bool)}
		be.leftovers[t.Key] = left
	}
	left.tickets[t] = true
}

// removeLeftover records that a ticket is not, or no longer, a leftover.
func (be *Backend) removeLeftover(t *ticket) {
	left := be.leftovers[t.Key]
	if left == nil {
		return
	}
	if delete(left.tickets, t); len(left.tickets) == 0 {
		be.endLeftovers(t.Key)
	}
}

// endLeftovers resumes the calls that wait for the leftovers of a key.
func (be *Backend) endLeftovers(key string) {
	waiting := &be.leftovers[key].waiting
	delete(be.leftovers, key)
	for waiting.Len() > 0 {
		waiting.Front().Value.(func())()
	}
}

// afterLeftovers calls next once the leftovers of a waiting ticket's key are gone, if the ticket still waits then.
func (be *Backend) afterLeftovers(t *ticket, next func()) {
	left := be.leftovers[t.Key]
	if left == nil {
		next()
		return
	}
	resume := be.holdBack(t)
	var timer *time.Timer
	var entry *list.Element
	proceed := func() {
		if timer == nil {
			return
		}
		timer.Stop()
		timer = nil
		left.waiting.Remove(entry)
		resume(next)
	}
	timer = be.Mu.After(min(maxLeftoverWait, t.TTL/2), proceed)
	entry = left.waiting.PushBack(proceed)
}

// holdBack keeps later callers behind a ticket that has to wait for something before it can send an acquire. resume
// lets them proceed, after calling next if the ticket still waits.
func (be *Backend) holdBack(t *ticket) (resume func(next func())) {
	t.countAcquire(1)
	return func(next func()) {
		t.countAcquire(-1)
		switch {
		case t.State() != lock.Waiting:
		case be.Stopping():
			t.Abandon(errs.ErrClosed)
		default:
			next()
		}
		now := time.Now()
		be.sendUnsent(t.line, now)
		be.dropIfIdle(t.line, now)
	}
}

// isLeftover reports whether a lease is only being cleaned up, and no call waits for that.
func (be *Backend) isLeftover(l *lock.Lease) bool {
	left := be.leftovers[l.Key]
	return left != nil && left.tickets[ticketOf(l)]
}
