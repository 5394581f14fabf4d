package redislockotel

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/redislock/redislock"
)

// span adds a span to the caller's trace. Events arrive after the fact, so the span has already ended and has no
// children. Untraced callers get no spans, because each span would become a separate trace.
func (t *telemetry) span(e redislock.Event, name string, took time.Duration, l labels, awaited trace.SpanContext) {
	if !trace.SpanContextFromContext(e.Ctx).IsValid() {
		return
	}
	if e.Class != "" {
		name += " " + display(e.Class)
	}
	attributes := append(t.attributesOf(l), attribute.String("redislock.id", e.ID))
	if t.keys {
		attributes = append(attributes, attribute.String("redislock.key", display(e.Key)))
	}
	failure, failed := failures[l.value]
	if failed {
		attributes = append(attributes, attribute.String("error.type", failure.kind))
	}
	_, span := t.tracer.Start(e.Ctx, name, trace.WithTimestamp(e.At.Add(-took)), trace.WithAttributes(attributes...), trace.WithLinks(linksTo(awaited, e)...))
	if failed {
		if t.keys && e.Err != nil {
			failure.text = messageOf(e.Err)
		}
		span.SetStatus(codes.Error, failure.text)
	}
	span.End(trace.WithTimestamp(e.At))
}

// failures has the error.type and the status description of a span that failed, by its result or end. A key that
// TryLock finds taken and a caller's own cancellation are no failures.
//
// The descriptions are fixed because any part of an error may name keys: a deadlock's cycle, a reply from Redis, the
// cause of a context, the reason for a Break.
var failures = map[string]struct{ kind, text string }{
	"timeout":    {"timeout", "the lock was not acquired in time"},
	"closed":     {"closed", "the lock manager is closed"},
	"queue_full": {"queue_full", "too many callers wait for the key"},
	"deadlock":   {"deadlock", "waiting for the lock would deadlock"},
	"invalid":    {"invalid", "invalid argument"},
	"error":      {"_OTHER", "the lock could not be acquired"},
	"expired":    {"expired", "lock lost: the lease ran out"},
	"removed":    {"removed", "lock lost: the key is gone or has another owner"},
	"broken":     {"broken", "lock lost: it was broken or stolen"},
}

// maxTraced limits how many locks are remembered. It is reached only if the events that reported their end were
// dropped.
const maxTraced = 10_000

// A chain tracks the traces of the holders in this process.
type chain struct {
	mu      sync.Mutex                   // guards what follows
	holders map[string]tracedHolder      // by key
	awaited map[string]trace.SpanContext // by waiter id: the holder's span when the wait began
}

type tracedHolder struct {
	id   string
	span trace.SpanContext
}

// follow processes an event and returns the span of the holder that the lock waited for.
func (c *chain) follow(e redislock.Event) (awaited trace.SpanContext) {
	span := trace.SpanContextFromContext(e.Ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !span.IsValid() && len(c.holders) == 0 {
		return awaited
	}
	if c.holders == nil || len(c.holders) > maxTraced || len(c.awaited) > maxTraced {
		c.holders, c.awaited = make(map[string]tracedHolder), make(map[string]trace.SpanContext)
	}
	holder, held := c.holders[e.Key]
	switch e.Kind {
	case redislock.EventQueued:
		if held && span.IsValid() && e.ID != "chosen" { // this id is not unique
			c.awaited[e.ID] = holder.span
		}
	case redislock.EventAcquired, redislock.EventFailed:
		awaited = c.awaited[e.ID]
		delete(c.awaited, e.ID)
		if e.Kind == redislock.EventAcquired {
			delete(c.holders, e.Key)
			if span.IsValid() {
				c.holders[e.Key] = tracedHolder{e.ID, span}
			}
		}
	case redislock.EventReleased, redislock.EventLost:
		if holder.id == e.ID {
			delete(c.holders, e.Key)
		}
	}
	return awaited
}

// linksTo returns links to the traces of the holders that a caller waited for: the holder in this process, and holders
// whose notes name their trace.
func linksTo(awaited trace.SpanContext, e redislock.Event) (links []trace.Link) {
	if awaited.IsValid() {
		links = append(links, trace.Link{SpanContext: awaited})
	}
	notes := []map[string]string{e.HolderNote}
	if held, ok := errors.AsType[*redislock.HeldError](e.Err); ok {
		for _, p := range held.Info.Holders {
			notes = append(notes, p.Note)
		}
	}
	for _, note := range notes {
		ctx := propagation.TraceContext{}.Extract(context.Background(), propagation.MapCarrier(note))
		holder := trace.SpanContextFromContext(ctx)
		if holder.IsValid() && !slices.ContainsFunc(links, func(l trace.Link) bool { return l.SpanContext.Equal(holder) }) {
			links = append(links, trace.Link{SpanContext: holder})
		}
	}
	return links
}
