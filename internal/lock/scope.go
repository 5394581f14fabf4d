package lock

import (
	"context"
	"iter"
	"slices"
	"time"
)

// This file finds the locks and the session that a context carries.

type contextKey struct{}

// A scope is the value that ties a context to its lock, and to the locks of its parent contexts.
type scope struct {
	lock          *Lock // nil if the context only begins a session
	public        any   // the lock's public value
	outer         *scope
	beginsSession bool     // a session begins here, and ignores the outer locks
	session       *session // the session that the context belongs to
	own           session  // storage for that session, if this context began it
}

func scopeOf(ctx context.Context) *scope {
	h, _ := ctx.Value(contextKey{}).(*scope)
	return h
}

// PublicIn returns the public value of the innermost lock that ctx belongs to, or nil if there is none.
func PublicIn(ctx context.Context) any {
	for h := scopeOf(ctx); h != nil; h = h.outer {
		if h.public != nil {
			return h.public
		}
	}
	return nil
}

// PublicsIn yields the public values of all locks that ctx belongs to, the innermost first.
func PublicsIn(ctx context.Context) iter.Seq[any] {
	return func(yield func(any) bool) {
		for h := scopeOf(ctx); h != nil; h = h.outer {
			if h.public != nil && !yield(h.public) {
				return
			}
		}
	}
}

// Session returns a context for one flow of work that may hold several locks: a request that is served, say.
func (table *Table) Session(ctx context.Context) context.Context {
	h := &scope{outer: scopeOf(ctx), beginsSession: true}
	h.own.manager = table
	h.session = &h.own
	return context.WithValue(ctx, contextKey{}, h)
}

// sessionIn returns this manager's session that the context of h belongs to, or nil.
func (table *Table) sessionIn(h *scope) *session {
	for ; h != nil; h = h.outer {
		if h.session.manager == table {
			return h.session
		}
	}
	return nil
}

// heldInScope returns the held lock on key that belongs to the context of h, or to the session begun with that context. A
// caller that waited for the key with that context would wait for itself. The caller holds the mutex.
func (table *Table) heldInScope(key string, h *scope, now time.Time) *Lock {
	for ; h != nil; h = h.outer {
		if l := table.heldLockOn(key, h.lock, now); l != nil {
			return l
		}
		if !h.beginsSession {
			continue
		}
		if h.session.manager == table {
			for _, l := range slices.Clone(h.session.heldOn(key)) { // a lock that has expired leaves the session
				if l = table.heldLockOn(key, l, now); l != nil {
					return l
				}
			}
		}
		return nil
	}
	return nil
}

// heldLockOn returns the lock that l has on a key, if it is held.
func (table *Table) heldLockOn(key string, l *Lock, now time.Time) *Lock {
	if l.IsNone() || l.table != table {
		return nil
	}
	if l = l.lockOn(key); l == nil {
		return nil
	}
	if l.LoseIfExpired(now); l.state != Held {
		return nil
	}
	if l.callerUnlocked && l.Group.LocalHandover != nil { // it was handed over to another caller
		return nil
	}
	return l
}
