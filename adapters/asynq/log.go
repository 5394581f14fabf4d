package asynqlock

import (
	"context"
	"log/slog"
	"sync/atomic"
)

// A retryLog warns of failed attempts without waiting for the log, which may have stalled.
type retryLog struct{ writing atomic.Bool }

// warn drops the warning if an earlier one is still being written. A cause that lasts comes again with the next attempt.
func (l *retryLog) warn(ctx context.Context, message string, cause error) {
	if l.writing.Swap(true) {
		return
	}
	go func() {
		defer l.writing.Store(false)
		defer func() { _ = recover() }() // in this goroutine, a logger's panic would end the process
		slog.WarnContext(ctx, message, "cause", cause)
	}()
}
