package lock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/fault"
)

type contextKey struct{}

// holding is what a context says of locks: the one that it is of, and those of the
// contexts that it was made from.
type holding struct {
	lock    *Lock // nil: it is of a session alone
	face    any   // what callers have of it
	outer   *holding
	begins  bool     // a session, which knows nothing of the locks outside
	session *session // that the context is of
	own     session  // is that, where the context has begun it
}

func holdingOf(ctx context.Context) *holding {
	h, _ := ctx.Value(contextKey{}).(*holding)
	return h
}

// FaceIn returns what callers have of the lock that ctx is of, of several the innermost; nil if it is of none.
func FaceIn(ctx context.Context) any {
	for h := holdingOf(ctx); h != nil; h = h.outer {
		if h.lock != nil {
			return h.face
		}
	}
	return nil
}

// Context returns a context that ends when the lock is no longer held, as Done tells it, with Err as its
// context.Cause; or when parent ends; or when cancel is called, which is to be done in any case, as it lets go of
// what the lock remembers of the context.
func (l *Lock) Context(parent context.Context, face any) (ctx context.Context, cancel context.CancelFunc) {
	h := &holding{lock: l, face: face, outer: holdingOf(parent)}
	h.session = &h.own
	ctx, end := context.WithCancelCause(context.WithValue(parent, contextKey{}, h))
	if l.isNone() {
		end(noLock())
		return ctx, func() {}
	}
	book := l.book
	book.Mu.Lock()
	defer book.Exit()
	if l.session == nil {
		l.session = book.sessionIn(h.outer)
	}
	if l.session == nil {
		h.own.manager, h.own.first = book, l
		l.session = &h.own
	}
	h.session = l.session
	l.CheckLease(time.Now())
	if l.HasEnded() {
		end(l.why())
		return ctx, func() {}
	}
	w := &watcher{lock: l, end: end}
	w.add()
	return ctx, func() {
		book.Mu.Lock()
		w.remove()
		book.Mu.Unlock()
		end(nil)
	}
}

// A watcher is one context that ends with the lock. Those of a lock are in a list,
// so that it takes no longer to leave it where there are many. Guarded by the
// manager's mutex.
type watcher struct {
	lock       *Lock // nil: not in the list
	end        context.CancelCauseFunc
	prev, next *watcher
}

func (w *watcher) add() {
	if w.next = w.lock.extras().watchers; w.next != nil {
		w.next.prev = w
	}
	w.lock.setExtras().watchers = w
}

func (w *watcher) remove() {
	if w.lock == nil {
		return
	}
	if w.next != nil {
		w.next.prev = w.prev
	}
	if w.prev != nil {
		w.prev.next = w.next
	} else {
		w.lock.setExtras().watchers = w.next
	}
	w.lock, w.prev, w.next = nil, nil, nil
}

// reentrant returns the lock of this very key that a context is of, in h, or that the session
// holds which was begun with it: whoever waits for the key with that context waits for himself.
// The caller holds the mutex.
func (book *Book) reentrant(key string, h *holding, now time.Time) *Lock {
	for ; h != nil; h = h.outer {
		if l := book.heldOf(key, h.lock, now); l != nil {
			return l
		}
		if !h.begins {
			continue
		}
		if h.session.manager == book {
			for _, l := range h.session.others {
				if l = book.heldOf(key, l, now); l != nil {
					return l
				}
			}
		}
		return nil
	}
	return nil
}

// heldOf returns the lock that l has on a key, if it is held.
func (book *Book) heldOf(key string, l *Lock, now time.Time) *Lock {
	if l.isNone() || l.book != book {
		return nil
	}
	if l = l.of(key); l == nil {
		return nil
	}
	if l.CheckLease(now); l.state != Held {
		return nil
	}
	if l.left && l.Cohort.Relay != nil { // it was handed over to another caller
		return nil
	}
	return l
}

// Run runs fn while the lock is held, and releases it. face is what callers have of the lock.
func (l *Lock) Run(face any, fn func(ctx context.Context) error) (err error) {
	defer func() {
		if released := l.Relinquish(context.Background()); released != nil {
			err = l.doneWith(err, released)
		}
	}()
	ctx, cancel := l.Context(l.ctx, face)
	defer cancel()
	return fn(ctx)
}

// doneWith returns the error of Do: what fn returned, and what came of the release,
// each said once.
func (l *Lock) doneWith(err, released error) error {
	reason := fmt.Errorf("release failed: %w", released)
	switch lost := l.Err(); {
	case errors.Is(err, lost):
		return err // it tells of the loss already
	case errors.Is(lost, fault.ErrLost):
		reason = l.reason
	case errors.Is(released, fault.ErrLost):
		reason = fault.Causes(fault.ErrLost, fault.ErrTakenAway) // which only the release has found
	case errors.Is(released, fault.ErrNotHeld):
		return err // fn has released it
	}
	if err != nil {
		reason = fmt.Errorf("%w; the function returned: %w", reason, err)
	}
	return NewError(l.verb, l.Key, reason)
}
