package lock

import (
	"context"
	"reflect"
	"sync/atomic"
)

// A caller's context may be of any type, and its methods may block or call the manager. With the mutex held, the
// manager therefore uses only contexts whose Done, Err and cause are implemented by the standard library.

// isStandardContext reports whether the standard library implements the Done, Err and cause of ctx.
func isStandardContext(ctx context.Context) bool {
	switch v := reflect.ValueOf(ctx); v.Type().String() {
	case "context.backgroundCtx", "context.todoCtx", "context.withoutCancelCtx", "*context.cancelCtx", "*context.timerCtx":
		return true
	case "*context.valueCtx", "*signal.signalCtx": // both delegate to their first field
		parent, ok := v.Elem().Field(0).Interface().(context.Context)
		return ok && isStandardContext(parent)
	}
	return false
}

// withSafeCancel is context.WithCancelCause, except that cancel calls no method of a non-standard parent. So cancel may be
// called with the mutex held; withSafeCancel itself may not.
func withSafeCancel(parent context.Context) (ctx context.Context, cancel context.CancelCauseFunc) {
	if isStandardContext(parent) {
		return context.WithCancelCause(parent)
	}
	s := &cachedParentContext{Context: parent, done: parent.Done()}
	ctx, cancel = context.WithCancelCause(s)
	s.complete.Store(true)
	return ctx, cancel
}

// A cachedParentContext wraps a non-standard context, and caches the results of the Done and Value calls that
// context.WithCancelCause makes. Cancelling the child repeats those calls, which then run no user code.
type cachedParentContext struct {
	context.Context
	done       <-chan struct{}
	key, value any
	complete   atomic.Bool // the child has been created
}

func (s *cachedParentContext) Done() <-chan struct{} { return s.done }

func (s *cachedParentContext) Value(key any) any {
	switch {
	case key == s.key:
	case s.key != nil || s.complete.Load():
		return s.Context.Value(key)
	default:
		s.key, s.value = key, s.Context.Value(key)
	}
	return s.value
}

// standardizeContext replaces a non-standard context with a standard child for the lock's wait: see Ctx. The caller does not
// hold the mutex.
func (l *Lock) standardizeContext() {
	_, l.hasDeadline = l.ctx.Deadline()
	if !isStandardContext(l.ctx) {
		ctx, cancel := withSafeCancel(l.ctx)
		l.ensureExtras().standardCtx = ctx
		l.atEndOfWait(func() { cancel(nil) })
	}
}

// Ctx returns the context that bounds the wait. With the mutex held, only its Done, Err and cause may be used.
func (l *Lease) Ctx() context.Context {
	switch {
	case l.extra != nil && l.extra.standardCtx != nil:
		return l.extra.standardCtx
	case l.caller == nil || l.caller.ctx == nil:
		return context.Background()
	}
	return l.caller.ctx
}

// HasDeadline reports whether the context that bounds the wait has a deadline.
func (l *Lease) HasDeadline() bool { return l.caller != nil && l.caller.hasDeadline }

// dropContext drops the reference to the caller's context, because the lease may stay in memory until its TTL is over.
func (l *Lease) dropContext() {
	if l.caller != nil {
		l.caller.ctx = nil
	}
	if l.extra != nil {
		l.extra.standardCtx = nil
	}
}
