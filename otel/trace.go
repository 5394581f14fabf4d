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
		name += " " + e.Class
	}
	attributes := append(t.attributesOf(l), attribute.String("redislock.id", e.ID))
	if t.keys {
		attributes = append(attributes, attribute.String("redislock.key", e.Key))
	}
	_, span := t.tracer.Start(e.Ctx, name, trace.WithTimestamp(e.At.Add(-took)), trace.WithAttributes(attributes...), trace.WithLinks(linksTo(awaited, e)...))
	if e.Err != nil && l.value != "taken" {
		span.SetStatus(codes.Error, e.Err.Error())
	}
	span.End(trace.WithTimestamp(e.At))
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
	var held *redislock.HeldError
	if errors.As(e.Err, &held) {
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
