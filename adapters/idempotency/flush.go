package idempotency

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"runtime/debug"
)

// maxFlushed bounds the body of a handler that has flushed, which may be an endless stream.
const maxFlushed = 16 << 20

var errTooLarge = fmt.Errorf("idempotency: a flushed response is larger than %d MiB", maxFlushed>>20)

// serveIgnoringFlush calls the handler with a writer that accepts flushes. If the body grows too large, it stops the handler.
func (x *exchange) serveIgnoringFlush(next http.Handler, recorded *recorder, r *http.Request) {
	ctx, stop := context.WithCancelCause(r.Context())
	defer stop(nil)
	*r = *r.WithContext(ctx) // r is a copy, from which the caller reads the pattern and the form
	w := &flushIgnorer{recorder: recorded, ctx: ctx, onOverflow: func() {
		// The record cannot wait for the handler, which may never return.
		x.log.add(x.r.Context(), slog.LevelError, "idempotency: a flushed response is too large, and is discarded; serve streams outside the middleware",
			"method", r.Method, "pattern", r.Pattern, "limit", maxFlushed)
		stop(errTooLarge) // for a handler that ignores write errors
	}}
	defer func() {
		if !recorded.overflowed {
			return
		}
		// Some handlers panic at a write error, as httputil.ReverseProxy does. Each retry would then repeat their work.
		if p := recover(); p != nil && p != http.ErrAbortHandler {
			x.log.add(x.r.Context(), slog.LevelError, "idempotency: a handler panicked after a write error", "panic", p, "stack", string(debug.Stack()))
		}
	}()
	next.ServeHTTP(w, r)
}

// A flushIgnorer is the handler's writer if IgnoreFlush is set.
type flushIgnorer struct {
	*recorder
	ctx        context.Context // the handler's
	onOverflow func()
	flushed    bool
}

func (f *flushIgnorer) Write(p []byte) (int, error) {
	if !f.overflowed && f.flushed && len(p) > 0 && len(f.body)+len(p) > maxFlushed {
		f.overflowed, f.body = true, nil
		f.onOverflow()
	}
	if f.overflowed {
		return 0, errTooLarge
	}
	return f.recorder.Write(p)
}

// FlushError sends nothing. As in net/http, the status and the headers cannot change afterwards.
func (f *flushIgnorer) FlushError() error {
	f.fixHeader(http.StatusOK)
	f.flushed = true
	if f.overflowed {
		return errTooLarge
	}
	return nil
}

func (f *flushIgnorer) Flush() { _ = f.FlushError() }

// CloseNotify reports the end of the handler's context. Code that flushes may rely on it unchecked, as Gin's Stream does.
func (f *flushIgnorer) CloseNotify() <-chan bool {
	closed := make(chan bool, 1)
	context.AfterFunc(f.ctx, func() { closed <- true })
	return closed
}
