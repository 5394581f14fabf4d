package redislockotel

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"github.com/redislock/redislock"
)

const scope = "github.com/redislock/redislock/otel"

// New returns an option for NewLockManager or NewQuorumManager. The metrics of managers with the same attributes are
// summed, closed ones included. To distinguish managers, give them different attributes.
//
// Errors from the metrics go to OpenTelemetry's error handler and do not affect any lock.
func New(opts ...Option) redislock.Option {
	return redislock.WithObserver(telemetryFor(newConfig(opts)))
}

func newTelemetry(c config) *telemetry {
	t := &telemetry{
		config:   c,
		tracer:   c.tracers.Tracer(scope),
		managers: make(map[*redislock.LockManager]bool),
		past:     make(map[string]redislock.Counts),
	}
	t.sets.Store(&map[labels][]metric.RecordOption{})
	if err := t.instrument(c.meters.Meter(scope)); err != nil {
		otel.Handle(err)
	}
	return t
}

// telemetry is the observer of one or more managers.
type telemetry struct {
	config
	tracer trace.Tracer

	wait, hold, left metric.Float64Histogram
	sets             atomic.Pointer[map[labels][]metric.RecordOption] // copied on write, under mu

	chain chain

	mu       sync.Mutex // guards what follows
	managers map[*redislock.LockManager]bool
	past     map[string]redislock.Counts // counts of closed managers, by class
	dropped  uint64                      // events dropped by closed managers
}

var _ redislock.Attacher = (*telemetry)(nil)

// Attach includes the manager's Stats in every collection of metrics until the manager is closed. Its final counts are
// then kept, so that counters do not decrease.
func (t *telemetry) Attach(m *redislock.LockManager) (detach func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.managers[m] = true
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.managers, m)
		s := m.Stats()
		for class, counts := range classesOf(s) {
			counts.Waiting, counts.Held, counts.OldestWait = 0, 0, 0
			t.past[class] = t.past[class].Add(counts)
		}
		t.dropped += s.EventsDropped
	}
}

// classesOf returns the counts by class. For a manager without classes, everything is in the class "".
func classesOf(s redislock.Stats) map[string]redislock.Counts {
	if s.Classes != nil {
		return s.Classes
	}
	return map[string]redislock.Counts{"": s.Counts}
}

// now returns the figures of all managers, and their sum by class.
func (t *telemetry) now() (sum redislock.Stats) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sum.Classes = make(map[string]redislock.Counts)
	maps.Copy(sum.Classes, t.past)
	sum.EventsDropped = t.dropped
	for m := range t.managers {
		s := m.Stats()
		for class, counts := range classesOf(s) {
			sum.Classes[class] = sum.Classes[class].Add(counts)
		}
		sum.Requests += s.Requests
		sum.NodesAway += s.NodesAway
		sum.EventsDropped += s.EventsDropped
	}
	return sum
}

// Observe records how long a lock was waited for or held, as a metric and as a span.
func (t *telemetry) Observe(e redislock.Event) {
	l := labels{class: e.Class, mode: e.Mode}
	awaited := t.chain.follow(e)
	switch e.Kind {
	case redislock.EventAcquired, redislock.EventFailed:
		l.attribute, l.value = "redislock.result", resultOf(e)
		if l.wait = "queued"; !e.Queued {
			l.wait = "immediate"
		}
		t.wait.Record(e.Ctx, e.Wait.Seconds(), t.setOf(l)...) // the context lets it sample the trace
		t.span(e, "lock", e.Wait, l, awaited)
	case redislock.EventReleased, redislock.EventLost:
		if e.Hold == 0 && e.Kind == redislock.EventLost {
			return // the release discovered the loss and has already been recorded
		}
		l.attribute, l.value = "redislock.end", endOf(e)
		t.hold.Record(e.Ctx, e.Hold.Seconds(), t.setOf(l)...)
		t.span(e, "hold", e.Hold, l, awaited)
	case redislock.EventExtended:
		if e.Err == nil {
			t.left.Record(e.Ctx, e.Left.Seconds()/e.TTL.Seconds(), t.setOf(l)...)
		}
	}
}

// resultOf returns a short label for the outcome of a call.
func resultOf(e redislock.Event) string {
	switch err := e.Err; {
	case err == nil:
		return "acquired"
	case errors.Is(err, redislock.ErrInvalidArgument):
		return "invalid"
	case errors.Is(err, redislock.ErrClosed):
		return "closed"
	case errors.Is(err, redislock.ErrQueueFull):
		return "queue_full"
	case errors.Is(err, redislock.ErrReentrant), errors.Is(err, redislock.ErrDeadlock):
		return "deadlock"
	case errors.Is(err, context.DeadlineExceeded): // also behind a holder, before Redis has confirmed the caller's place
		return "timeout"
	case errors.Is(err, redislock.ErrNotAcquired) && !e.Queued && errors.As(err, new(*redislock.HeldError)):
		return "taken"
	case errors.Is(err, redislock.ErrNotAcquired):
		return "timeout"
	case errors.Is(err, redislock.ErrReleased), errors.Is(err, context.Canceled):
		return "canceled"
	}
	return "error"
}

func endOf(e redislock.Event) string {
	switch {
	case e.Kind == redislock.EventReleased:
		return "released"
	case e.Expired:
		return "expired"
	case errors.Is(e.Err, redislock.ErrBroken):
		return "broken"
	}
	return "removed"
}
