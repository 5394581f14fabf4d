package lock

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/redislock/redislock/internal/errs"
)

// This file runs a function that others wait for, and that therefore outlives its caller: the load of Once.

const (
	// minOvertime is the least time for which a function may run on after its caller has left.
	minOvertime = 30 * time.Second

	// maxCloseDelay is how long Close waits for such a function to return once it is cancelled.
	maxCloseDelay = 500 * time.Millisecond
)

var errOvertime = errs.Causes(context.DeadlineExceeded, errors.New("the load has not finished in time after its caller left"))

// An ending is how a function has ended.
type ending struct {
	returned bool
	err      error
	panicked any // nil if the function has returned, or has called runtime.Goexit
}

// RunToEnd is like Run, but calls fn on another goroutine, and with a context that outlasts the caller's. If the caller's
// context ends first, RunToEnd returns its error at once. In any case, released is called with the result of Run, or with
// nil if fn has not returned. Within a lock or a session, fn runs as in Run.
func (l *Lock) RunToEnd(public any, fn func(ctx context.Context) error, released func(error)) error {
	caller := l.ctx
	if scopeOf(caller) != nil {
		// fn belongs to the caller's session. If it ran on, it could re-enter a lock under which the caller works again.
		var err error
		defer func() { released(err) }()
		err = l.Run(public, fn)
		return err
	}
	own, cancel := context.WithCancelCause(context.WithoutCancel(caller))
	var end ending
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer cancel(nil)
		defer func() {
			end.panicked = recover()
			if end.panicked != nil { // the stack is lost on the way to the caller, who may have left
				l.table.Incident(slog.LevelError, "", "a load has panicked", "key", l.Key, "panic", end.panicked, "stack", string(debug.Stack()))
			}
			released(end.err)
		}()
		end.err = l.run(own, public, fn)
		end.returned = true
	}()

	select {
	case <-ended:
	case <-caller.Done():
		l.limitOvertime(cancel, ended)
		return l.table.NewError(l.call, l.Key, errs.FromContext(caller, nil))
	}
	switch {
	case end.panicked != nil:
		panic(end.panicked)
	case !end.returned:
		runtime.Goexit()
	}
	return end.err
}

// limitOvertime arranges for a function to be cancelled whose caller has left. The function gets at
// least as long as that caller has waited, so it can finish if any caller's deadline would have allowed that.
func (l *Lock) limitOvertime(cancel context.CancelCauseFunc, ended <-chan struct{}) {
	table := l.table
	closed := table.NewError(l.call, l.Key, errs.ErrClosed)
	table.Mu.Lock()
	defer table.Mu.UnlockAndRun()
	if table.Closing() {
		table.Mu.Later(func() { cancel(closed) })
		return
	}
	overtime := time.NewTimer(max(minOvertime, l.TTL, time.Since(l.Began)))
	table.Running.Go(func() {
		defer overtime.Stop()
		select {
		case <-ended:
		case <-overtime.C:
			table.Incident(slog.LevelWarn, "", "a load has taken too long after its caller left, and is cancelled", "key", l.Key)
			cancel(errOvertime)
		case <-table.Quit.Done():
			cancel(closed)
			select {
			case <-ended:
			case <-time.After(maxCloseDelay):
			}
		}
	})
}
