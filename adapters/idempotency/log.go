package idempotency

import (
	"cmp"
	"context"
	"log/slog"
	"runtime"
	"sync"
	"time"
)

const (
	maxLogWait = 50 * time.Millisecond // a logger that takes longer has stalled
	maxBacklog = 1000                  // records that wait for the logger
)

// A logQueue calls the logger from goroutines of its own, so that a stalled log holds up no request and no release.
// While the logger keeps up, callers wait for their records, because the process may exit right after a request.
//
// Each caller that waits starts a writer. With only one, a burst of records would make a healthy logger look stalled.
type logQueue struct {
	logger *slog.Logger // nil means slog.Default

	mu      sync.Mutex
	backlog []logEntry
	dropped int  // records that did not fit; the next one that is written has the count
	writers int  // goroutines that empty the backlog
	stalled bool // nobody waits, and no writer starts, until the last writer has ended
}

type logEntry struct {
	ctx     context.Context
	handler slog.Handler
	record  slog.Record
	written chan struct{}
}

// add is like [slog.Logger.Log], but returns within maxLogWait.
func (q *logQueue) add(ctx context.Context, level slog.Level, message string, args ...any) {
	handler := cmp.Or(q.logger, slog.Default()).Handler()
	if !handler.Enabled(ctx, level) {
		return
	}
	var caller [1]uintptr
	runtime.Callers(2, caller[:])
	e := logEntry{context.WithoutCancel(ctx), handler, slog.NewRecord(time.Now(), level, message, caller[0]), make(chan struct{})}
	e.record.Add(args...)
	if !q.push(e) {
		return
	}
	select {
	case <-e.written:
	case <-time.After(maxLogWait):
		q.mu.Lock()
		defer q.mu.Unlock()
		q.stalled = q.writers > 0 // the last one may have just finished
	}
}

// push queues or drops an entry, and reports whether to wait for it.
func (q *logQueue) push(e logEntry) (wait bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.backlog) == maxBacklog {
		q.dropped++
		return false
	}
	q.backlog = append(q.backlog, e)
	if !q.stalled {
		q.writers++
		go func() {
			for e, ok := q.pop(); ok; e, ok = q.pop() {
				e.write()
			}
		}()
	}
	return !q.stalled
}

// pop returns the next entry. If there is none, the writer must end.
func (q *logQueue) pop() (e logEntry, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.backlog) == 0 {
		q.writers--
		if q.writers == 0 {
			q.backlog, q.stalled = nil, false
		}
		return e, false
	}
	e, q.backlog = q.backlog[0], q.backlog[1:]
	if q.dropped > 0 {
		e.record.Add("dropped", q.dropped)
		q.dropped = 0
	}
	return e, true
}

func (e logEntry) write() {
	defer close(e.written)
	defer func() { _ = recover() }() // outside a request, a logger's panic would end the process
	_ = e.handler.Handle(e.ctx, e.record)
}
