package lock

import (
	"context"
	"time"
)

// This file tells callers what has become of their calls and locks. The mutex is held.

// MaxUnlock is how long Unlock waits for Redis to confirm, unless the TTL is shorter.
const MaxUnlock = 10 * time.Second

// MaxTry is how long TryLock waits for Redis's answer, unless the TTL is shorter.
const MaxTry = 5 * time.Second

// AnswerBy returns until when Unlock or TryLock waits.
func (l *Lease) AnswerBy() time.Time { return l.table.opened.Add(l.deadline) }

// limitTry limits the wait of TryLock to one TTL at most, because a later grant is of no use.
func (l *Lease) limitTry(now time.Time) {
	at := l.table.since(now)
	l.table.awaited.add(l, at+min(l.TTL, MaxTry), at)
}

// AwaitRelease records that a caller is about to wait for the release of a leaving lease. It waits until AnswerUnlock is
// called, which happens within one TTL.
func (l *Lease) AwaitRelease(now time.Time) {
	at := l.table.since(now)
	l.unlocking = true
	l.cleaned.Add(1)
	l.table.awaited.add(l, at+min(l.TTL, MaxUnlock), at)
	l.Driver.Awaited()
}

// AnswerUnlock lets Unlock return, once.
func (l *Lease) AnswerUnlock(err error) {
	if !l.unlocking {
		return
	}
	l.unlocking, l.cleanErr = false, err
	l.table.wakeShutdown()
	l.answered()
	if c := l.table.wakeList(); c != nil {
		c.released = append(c.released, l)
	} else {
		l.cleaned.Done()
	}
}

// answered stops watching the deadline of Unlock or TryLock, if there is one.
func (l *Lease) answered() {
	l.table.awaited.remove(l)
	if l.table.Closed() {
		l.table.awaited.stopUnused()
	}
}

// AllAwaited yields the leases for which a caller waits in Unlock or TryLock.
func (table *Table) AllAwaited(yield func(*Lease) bool) { table.awaited.all(yield) }

// SetRefusal sets the error that Refusal returns.
func (l *Lease) SetRefusal(err error) {
	l.answered() // a TryLock has had its answer in time
	l.setExtras().refusal = err
}

// settle delivers the result to Settled and Wait.
func (l *Lock) settle(r Result) {
	s := settlement{&l.outcome, r, l.extras().settled}
	if c := l.table.wakeList(); c != nil {
		c.settled = append(c.settled, s)
	} else {
		s.tell()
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
		w.end(l.why())
	}
	if l.extras().done != nil {
		close(l.extras().done)
	}
}

// tellEnd tells the caller, if there is one, that the lock is no longer held.
func (l *Lease) tellEnd() {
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
