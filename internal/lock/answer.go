package lock

import (
	"context"
	"time"
)

// This file tells callers what has become of their calls and locks. The mutex is held.

// UnlockTimeout is how long Unlock waits for Redis to confirm, unless the TTL is shorter.
const UnlockTimeout = 10 * time.Second

// TryTimeout is how long TryLock waits for Redis's answer, unless the TTL is shorter.
const TryTimeout = 5 * time.Second

// AnswerDeadline returns until when Unlock or TryLock waits.
func (l *Lease) AnswerDeadline() time.Time { return l.table.opened.Add(l.deadline) }

// startTryTimeout limits the wait of TryLock to one TTL at most, because a later grant is of no use.
func (l *Lease) startTryTimeout(now time.Time) {
	at := l.table.offset(now)
	l.table.answerTimeouts.add(l, at+min(l.TTL, TryTimeout), at)
}

// AwaitRelease records that a caller is about to wait for the release of a leaving lease. It waits until AnswerUnlock is
// called, which happens within one TTL.
func (l *Lease) AwaitRelease(now time.Time) {
	at := l.table.offset(now)
	l.unlocking = true
	l.releaseDone.Add(1)
	l.table.answerTimeouts.add(l, at+min(l.TTL, UnlockTimeout), at)
	l.Driver.OnUnlockWaiting()
}

// AnswerUnlock lets Unlock return, once.
func (l *Lease) AnswerUnlock(err error) {
	if !l.unlocking {
		return
	}
	l.unlocking, l.releaseErr = false, err
	l.table.wakeShutdown()
	l.stopAnswerTimeout()
	if c := l.table.wakeList(); c != nil {
		c.released = append(c.released, l)
	} else {
		l.releaseDone.Done()
	}
}

// stopAnswerTimeout stops watching the deadline of Unlock or TryLock, if there is one.
func (l *Lease) stopAnswerTimeout() {
	l.table.answerTimeouts.remove(l)
	if l.table.Closed() {
		l.table.answerTimeouts.stopUnused()
	}
}

// AllAwaitingAnswer yields the leases for which a caller waits in Unlock or TryLock.
func (table *Table) AllAwaitingAnswer(yield func(*Lease) bool) { table.answerTimeouts.all(yield) }

// SetRefusal sets the error that Refusal returns.
func (l *Lease) SetRefusal(err error) {
	l.stopAnswerTimeout() // a TryLock has had its answer in time
	l.setExtras().refusal = err
}

// settle delivers the result to Settled and Wait.
func (l *Lock) settle(r Result) {
	s := settlement{&l.outcome, r, l.extras().settled}
	if c := l.table.wakeList(); c != nil {
		c.settled = append(c.settled, s)
	} else {
		s.deliver()
	}
}

// finish signals that the lock is not held. It ends the contexts first, so a caller that sees Done closed finds them
// ended.
func (l *Lock) finish() {
	if l.session != nil {
		l.session.remove(l)
	}
	for l.extras().endHooks != nil {
		w := l.extras().endHooks
		w.remove()
		w.end(l.callError())
	}
	if l.extras().done != nil {
		close(l.extras().done)
	}
}

// notifyEnd tells the caller, if there is one, that the lock is no longer held.
func (l *Lease) notifyEnd() {
	if l.caller != nil {
		l.caller.finish()
	}
}

// An endHook is called when its lock ends, as a rule to end a context. The hooks of a lock form a linked list, so
// removing one takes constant time. They are guarded by the manager's mutex.
type endHook struct {
	lock       *Lock // nil: not in the list
	end        context.CancelCauseFunc
	prev, next *endHook
}

func (w *endHook) add() {
	if w.next = w.lock.extras().endHooks; w.next != nil {
		w.next.prev = w
	}
	w.lock.setExtras().endHooks = w
}

func (w *endHook) remove() {
	if w.lock == nil {
		return
	}
	if w.next != nil {
		w.next.prev = w.prev
	}
	if w.prev != nil {
		w.prev.next = w.next
	} else {
		w.lock.setExtras().endHooks = w.next
	}
	w.lock, w.prev, w.next = nil, nil, nil
}
