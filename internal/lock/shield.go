package lock

import (
	"context"
	"reflect"
	"slices"
	"sync/atomic"
	"time"
)

// A caller's context may be of any type, and its methods may block or call the manager. With the mutex held, the
// manager therefore uses only contexts whose Done, Err and cause are implemented by the standard library.

// The types of the standard library's contexts have no exported names, so they are taken from samples.
var (
	selfContainedContexts = func() []reflect.Type {
		cancelled, cancel := context.WithCancel(context.Background())
		cancel()
		expired, cancel := context.WithDeadline(context.Background(), time.Time{})
		cancel()
		return []reflect.Type{
			reflect.TypeOf(context.Background()), reflect.TypeOf(cancelled), reflect.TypeOf(expired),
			reflect.TypeOf(context.WithoutCancel(cancelled)), reflect.TypeOf(context.TODO()),
		}
	}()
	valueContext = reflect.TypeOf(context.WithValue(context.Background(), contextKey{}, nil))
)

// isStandardContext reports whether the standard library implements the Done, Err and cause of ctx.
func isStandardContext(ctx context.Context) bool {
	switch t := reflect.TypeOf(ctx); {
	case slices.Contains(selfContainedContexts, t):
		return true
	case t == valueContext, isSignalContext(t):
		parent, ok := parentInFirstField(ctx)
		return ok && isStandardContext(parent)
	}
	return false
}

// parentInFirstField returns the context in the first field of ctx, to which ctx delegates. If a later Go builds its
// contexts otherwise, they count as non-standard, which is only slower.
func parentInFirstField(ctx context.Context) (parent context.Context, ok bool) {
	v := reflect.Indirect(reflect.ValueOf(ctx))
	if v.Kind() != reflect.Struct || v.NumField() == 0 || !v.Field(0).CanInterface() {
		return nil, false
	}
	parent, ok = v.Field(0).Interface().(context.Context)
	return parent, ok
}

// isSignalContext reports whether t is the type of signal.NotifyContext, of which a sample would catch signals.
func isSignalContext(t reflect.Type) bool {
	return t.Kind() == reflect.Pointer && t.Elem().PkgPath() == "os/signal" && t.Elem().Name() == "signalCtx"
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

// dropContext drops the reference to the caller's context, because the lease may stay in memory until its TTL is over.
func (l *Lease) dropContext() {
	if l.caller != nil {
		l.caller.ctx = nil
	}
	if l.extra != nil {
		l.extra.standardCtx = nil
	}
}
