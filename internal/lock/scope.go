package lock

import (
	"context"
	"fmt"
	"iter"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// This file finds the locks and the session that a context carries.

type contextKey struct{}

// A scope is the context value that ties a context to its lock, and to the locks of its parent contexts.
type scope struct {
	lock          *Lock // nil if the context does not come from a lock
	public        any   // the public package's wrapper of the lock
	outer         *scope
	beginsSession bool     // a new session begins here, which ignores the outer locks
	session       *session // the session that the context belongs to
	own           session  // the session field points here if this context began the session
}

func scopeOf(ctx context.Context) *scope {
	sc, _ := ctx.Value(contextKey{}).(*scope)
	return sc
}

// isSequential reports whether the context is the very one from this manager's Session, which is for one goroutine at a
// time. Other managers' sessions on top of it make no difference.
func (table *Table) isSequential(sc *scope) bool {
	for ; sc != nil && sc.beginsSession; sc = sc.outer {
		if sc.session.manager == table {
			return true
		}
	}
	return false
}

// Parallel returns a context for a function that may run beside others of its session. It counts as that of a nested call.
func Parallel(ctx context.Context) context.Context {
	if sc := scopeOf(ctx); sc != nil && sc.beginsSession {
		return context.WithValue(ctx, contextKey{}, &scope{outer: sc, session: sc.session})
	}
	return ctx
}

// PublicsIn yields the public wrappers of all locks that ctx belongs to, the innermost first.
func PublicsIn(ctx context.Context) iter.Seq[any] {
	return func(yield func(any) bool) {
		for sc := scopeOf(ctx); sc != nil; sc = sc.outer {
			if sc.public != nil && !yield(sc.public) {
				return
			}
		}
	}
}

// Session returns a context for one flow of work that may hold several locks, such as serving one request.
func (table *Table) Session(ctx context.Context) context.Context { return table.newSession(ctx, true) }

// Branch returns a context for work that runs beside that of ctx and under its locks. Like the context of Do, it has a
// session for deadlock detection, and only the locks of the context itself count as re-entered.
func (table *Table) Branch(ctx context.Context) context.Context { return table.newSession(ctx, false) }

func (table *Table) newSession(ctx context.Context, explicit bool) context.Context {
	sc := &scope{outer: scopeOf(ctx), beginsSession: explicit}
	sc.own.manager, sc.own.explicit = table, explicit
	sc.session = &sc.own
	return context.WithValue(ctx, contextKey{}, sc)
}

// sessionIn returns this manager's session to which a scope belongs, or nil.
func (table *Table) sessionIn(sc *scope) *session {
	for ; sc != nil; sc = sc.outer {
		if sc.session.manager == table {
			return sc.session
		}
	}
	return nil
}

// enclosing yields the locks of l's session from whose contexts l's own descends, the innermost first.
func (l *Lock) enclosing(yield func(*Lock) bool) {
	for sc := l.readExtras().scope; sc != nil; sc = sc.outer {
		if sc.beginsSession && sc.session.manager == l.table { // a session of another manager separates nothing here
			return
		}
		outer := sc.lock
		if outer.IsNone() || outer.table != l.table {
			continue
		}
		related := outer.session == l.session || outer.partsSession() == l.session
		if related && !yield(outer) {
			return
		}
	}
}

// heldInScope returns the held lock on key that belongs to a scope or to the scope's session, or nil. A caller that
// waited for the key in that scope would wait for itself.
func (table *Table) heldInScope(key string, sc *scope, now time.Time) *Lock {
	table.Mu.AssertHeld()
	for ; sc != nil; sc = sc.outer {
		if l := table.heldLockOn(key, sc.lock, now); l != nil {
			return l
		}
		if !sc.beginsSession {
			continue
		}
		if sc.session.manager == table {
			caller := sync.OnceValue(goroutineID)
			for _, l := range slices.Clone(sc.session.heldOn(key)) { // a lock that has expired leaves the session
				if l.isOfAnotherGoroutine(caller) {
					continue
				}
				if held := table.heldLockOn(key, l, now); held != nil {
					return held
				}
			}
		}
		return nil
	}
	return nil
}

// isOfAnotherGoroutine reports whether l guards a function that runs beside the caller's goroutine, in the same session.
// Unless its context descends from l, the caller then has to wait for l, and must not re-enter it (G1).
func (l *Lock) isOfAnotherGoroutine(caller func() uint64) bool {
	switch l.call {
	case CallDo, CallTryDo, CallRDo, CallDoAll, CallOnce:
		owner := l.readExtras().goroutine
		return owner != 0 && owner != caller()
	}
	return false
}

// noteGoroutine records the calling goroutine if others may share its context. That takes a stack trace, so it is done only
// where contexts cannot tell a parallel call from a nested one: within a Session or a leader.
func (l *Lock) noteGoroutine(sc *scope) {
	needed := l.call == CallLead
	if l.call == CallOnce || !l.table.isSequential(sc) {
		for ; sc != nil && !needed; sc = sc.outer {
			isLeader := sc.lock != nil && sc.lock.call == CallLead
			needed = isLeader || sc.session.explicit
		}
	}
	if needed {
		l.ensureExtras().goroutine = goroutineID()
	}
}

// goroutineID returns a number that identifies the calling goroutine.
//
// Nothing else can take its place. A nested call that was given an outer context must not wait for the lock around it, and
// the same call from a sibling goroutine must. The library sees the same calls and contexts for both, so every rule that
// goes by them alone either hangs the first or lets the second become another holder (G1).
func goroutineID() uint64 {
	var trace [32]byte
	return goroutineIn(string(trace[:runtime.Stack(trace[:], false)]))
}

// unreadableTraces counts the stack traces that had no number.
var unreadableTraces atomic.Uint64

// goroutineIn returns the number with which a stack trace begins. If there is none, it returns a number that no other
// call gets: the caller then counts as another goroutine, and waits.
func goroutineIn(trace string) (id uint64) {
	if _, err := fmt.Sscanf(trace, "goroutine %d", &id); err != nil || id == 0 {
		return math.MaxUint64 - unreadableTraces.Add(1)
	}
	return id
}

// heldLockOn returns l or its part if that holds the key in this manager, and otherwise nil.
func (table *Table) heldLockOn(key string, l *Lock, now time.Time) *Lock {
	if l.IsNone() || l.table != table {
		return nil
	}
	l = l.lockOn(key)
	if l == nil {
		return nil
	}
	l.LoseIfExpired(now)
	if l.state != Held {
		return nil
	}
	// The caller unlocked, a local handover passed its lease to another caller, and work that had kept the first caller's
	// context asks for the key. The lease is still held, but re-entering it would make a second holder (G1).
	if l.callerUnlocked && l.Group.LocalHandover != nil {
		return nil
	}
	return l
}
