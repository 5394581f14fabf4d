package lock

import (
	"context"
	"slices"

	"github.com/redislock/redislock/internal/fault"
)

// A vigil ends the waits of locks when their contexts end. Consecutive calls whose contexts end together share one
// vigil, because listening to a context takes a third as much memory as all the rest of a waiter.
//
// Invariants: a lock is in a vigil only while it waits, and a vigil listens only while it has locks. No lock joins a
// vigil that has seen its context end. A vigil is guarded by the manager's mutex.
type vigil struct {
	done  <-chan struct{} // the Done channel that their contexts share
	stop  func() bool
	locks []*Lock  // in the order in which they came
	one   [1]*Lock // backs locks while there is only one
}

// maxVigil limits the locks in a vigil, and so how long the mutex is held when a context ends.
const maxVigil = 64

// joinVigil makes the wait of a lock end with ctx.
func (book *Book) joinVigil(ctx context.Context, l *Lock) {
	done := ctx.Done()
	if done == nil {
		return
	}
	if book.vigil == nil || book.vigil.done != done || len(book.vigil.locks) == maxVigil {
		v := &vigil{done: done}
		v.locks, v.stop = v.one[:0], context.AfterFunc(ctx, func() { book.contextEnded(v) })
		book.vigil = v
	}
	l.vigil = book.vigil
	l.vigil.locks = append(l.vigil.locks, l)
}

// leaveVigil stops watching the lock's context.
func (l *Lock) leaveVigil() {
	book := l.book
	v := l.vigil
	if v == nil {
		return
	}
	l.vigil = nil
	at := slices.Index(v.locks, l)
	if v.locks = slices.Delete(v.locks, at, at+1); len(v.locks) > 0 {
		return
	}
	v.stop()
	if book.vigil == v {
		book.vigil = nil
	}
}

// contextEnded ends the waits of all locks in a vigil. The caller does not hold the mutex.
func (book *Book) contextEnded(v *vigil) {
	book.Mu.Lock()
	defer book.Exit()
	for len(v.locks) > 0 { // one that gives up may take others with it
		l := v.locks[0]
		l.leaveVigil()
		if l.state == Waiting {
			l.miss(fault.OfContext(l.ctx, l.InRedis().Failure()))
		}
	}
}
