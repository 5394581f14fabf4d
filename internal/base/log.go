package base

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/shorten"
)

const (
	// maxPerMessage is how many records with the same message are logged per AlertInterval. The others are only
	// counted.
	maxPerMessage = 50

	// maxUnwritten is how many records may wait for a slow handler. Further records are only counted.
	maxUnwritten = 1000

	// maxLogWait is the total time per AlertInterval that logging goroutines wait for the handler. So a record is
	// usually written when the log call returns, yet a handler that blocks cannot stall the manager.
	maxLogWait = 50 * time.Millisecond
)

// A logQueue passes a manager's records to their handlers in order, one at a time, on goroutines of its own.
// It has its own mutex.
type logQueue struct {
	mu        sync.Mutex
	unwritten []logEntry // the first entry is being written

	// The following fields describe the current period, which lasts for AlertInterval.
	periodEnd time.Time
	waited    time.Duration
	counts    map[string]*logCount // by message
	timer     *time.Timer          // calls endPeriod; nil until a record is omitted
}

type logEntry struct {
	to      slog.Handler
	record  slog.Record
	written chan struct{}
}

type logCount struct {
	to              slog.Handler
	level           slog.Level
	logged, omitted int
}

// queueHandler is the slog.Handler that adds to a logQueue. The library uses neither WithAttrs nor WithGroup.
type queueHandler struct {
	slog.Handler
	queue *logQueue
}

// Enabled returns true. The queue's goroutine asks the user's handler later, because that call may block.
func (queueHandler) Enabled(context.Context, slog.Level) bool { return true }

func (h queueHandler) Handle(_ context.Context, r slog.Record) error {
	q := h.queue
	q.mu.Lock()
	if !r.Time.Before(q.periodEnd) {
		q.endPeriod()
		q.periodEnd = r.Time.Add(AlertInterval)
	}
	c := q.counts[r.Message]
	if c == nil {
		c = &logCount{to: h.Handler, level: r.Level}
		q.counts[r.Message] = c
	}
	if c.logged == maxPerMessage || len(q.unwritten) >= maxUnwritten {
		c.omitted++
		if q.timer == nil {
			q.timer = time.AfterFunc(q.periodEnd.Sub(r.Time), func() { q.flush(0) })
		}
		q.mu.Unlock()
		return nil
	}
	c.logged++
	written, limit := q.add(h.Handler, r.Clone()), maxLogWait-q.waited
	q.mu.Unlock()

	awaitWritten(written, limit)
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waited += time.Since(r.Time)
	return nil
}

// add queues a record, and returns a channel that is closed once the record is written. The caller holds q.mu.
func (q *logQueue) add(to slog.Handler, r slog.Record) chan struct{} {
	e := logEntry{to, r, make(chan struct{})}
	q.unwritten = append(q.unwritten, e)
	if len(q.unwritten) == 1 {
		go q.write(e)
	}
	return e.written
}

// write writes e, the first entry, and starts a goroutine for the next. A handler that panics or calls runtime.Goexit
// loses only its record: there is nowhere to report that.
func (q *logQueue) write(e logEntry) {
	defer func() {
		_ = recover()
		q.mu.Lock()
		defer q.mu.Unlock()
		close(e.written)
		q.unwritten[0] = logEntry{}
		q.unwritten = q.unwritten[1:]
		if len(q.unwritten) > 0 {
			go q.write(q.unwritten[0])
		}
	}()
	if e.to.Enabled(context.Background(), e.record.Level) {
		_ = e.to.Handle(context.Background(), e.record)
	}
}

// endPeriod logs how many records were omitted, and resets the counts. The caller holds q.mu.
func (q *logQueue) endPeriod() {
	for message, c := range q.counts {
		if c.omitted > 0 && len(q.unwritten) < 2*maxUnwritten {
			r := slog.NewRecord(time.Now(), c.level, "redislock: records were omitted", 0)
			r.Add("message", message, "count", c.omitted)
			q.add(c.to, r)
		}
	}
	if q.timer != nil {
		q.timer.Stop()
	}
	q.periodEnd, q.waited, q.counts, q.timer = time.Time{}, 0, make(map[string]*logCount), nil
}

// flush ends the current period, and waits until all records are written or limit has passed.
func (q *logQueue) flush(limit time.Duration) {
	q.mu.Lock()
	q.endPeriod()
	var last chan struct{}
	if n := len(q.unwritten); n > 0 {
		last = q.unwritten[n-1].written
	}
	q.mu.Unlock()
	awaitWritten(last, limit)
}

func awaitWritten(written chan struct{}, limit time.Duration) {
	if written == nil || limit <= 0 {
		return
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-written:
	case <-timer.C:
	}
}

// FlushLog waits until all pending records are written or limit has passed.
func (b *Base) FlushLog(limit time.Duration) { b.logs.flush(limit) }

// logger returns a logger that passes its records to log through the logQueue.
func (b *Base) logger(log *slog.Logger) *slog.Logger {
	return slog.New(queueHandler{shorten.Logger(log).Handler(), &b.logs})
}
