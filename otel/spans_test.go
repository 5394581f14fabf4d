package redislockotel_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/redislock/redislock"
	redislockotel "github.com/redislock/redislock/otel"
	"github.com/redislock/redislock/redislocktest"
)

const private = "ann@example.com"

// outcomes make a traced call on a private key end in each way that there is.
var outcomes = []struct {
	name, outcome string
	errorType     string // empty: the span has not failed
	play          func(t *testing.T, m *redislocktest.Manager, ctx context.Context)
}{
	{"released", "released", "", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		require.NoError(t, acquire(t, m.LockManager, ctx, private, time.Minute).Unlock())
	}},
	{"taken", "taken", "", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		m.Hold(private, time.Hour)
		m.TryLock(ctx, private, time.Minute)
	}},
	{"canceled", "canceled", "", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		m.Hold(private, time.Hour)
		ctx, cancel := context.WithCancelCause(ctx)
		time.AfterFunc(time.Second, func() { cancel(errors.New(private + " has left")) })
		m.Acquire(ctx, private, time.Minute)
	}},
	{"wait timeout", "timeout", "timeout", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		m.Hold(private, time.Hour)
		m.Acquire(ctx, private, time.Minute, redislock.WithWaitTimeout(time.Second))
	}},
	{"wait timeout while Redis is silent", "timeout", "timeout", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		m.Slow(3 * time.Second)
		m.Acquire(ctx, private, time.Minute, redislock.WithWaitTimeout(time.Second))
		m.Slow(0)
		time.Sleep(time.Minute)
	}},
	{"deadline with a cause", "timeout", "timeout", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		m.Hold(private, time.Hour)
		ctx, cancel := context.WithTimeoutCause(ctx, time.Second, errors.New(private+" is late"))
		defer cancel()
		m.Acquire(ctx, private, time.Minute)
	}},
	{"deadline before the caller is in the queue", "timeout", "timeout", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		m.Hold(private, time.Second)
		acquire(t, m.LockManager, t.Context(), private, time.Hour) // after a wait, so the manager knows that the key is taken
		m.Slow(500 * time.Millisecond)
		ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		_, err := m.Acquire(ctx, private, time.Minute)
		require.ErrorAs(t, err, new(*redislock.HeldError))
		m.Slow(0)
		time.Sleep(time.Minute)
	}},
	{"several keys", "timeout", "timeout", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		m.Hold(private, time.Hour)
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		m.LockAll(ctx, []string{private, "z"}, time.Minute).Wait()
	}},
	{"deadlock", "deadlock", "deadlock", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		one, two := m.Session(t.Context()), m.Session(ctx)
		acquire(t, m.LockManager, one, private, time.Minute)
		acquire(t, m.LockManager, two, "b", time.Minute)
		m.Lock(one, "b", time.Minute)
		time.Sleep(time.Millisecond)
		m.Acquire(two, private, time.Minute)
	}},
	{"invalid", "invalid", "invalid", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		m.Acquire(ctx, private, -1)
	}},
	{"closed", "closed", "closed", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		m.Hold(private, time.Hour)
		m.Lock(ctx, private, time.Minute)
		time.Sleep(time.Second)
	}},
	{"refused", "error", "_OTHER", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		require.NoError(t, m.Semaphore(private, 1).Do(t.Context(), 1, time.Minute, func(context.Context) error {
			m.Semaphore(private, 2).Acquire(ctx, 1, time.Minute)
			return nil
		}))
	}},
	{"expired", "expired", "expired", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		<-acquire(t, m.LockManager, ctx, private, time.Second).Done()
	}},
	{"broken", "broken", "broken", func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		l := acquire(t, m.LockManager, ctx, private, time.Minute)
		time.Sleep(time.Second)
		info, err := m.Inspect(t.Context(), private)
		require.NoError(t, err)
		require.NoError(t, m.Break(t.Context(), private, info.Holders[0].ID, redislock.WithReason(private+" hangs")))
		<-l.Done()
	}},
}

// spansOf returns the spans of what play does with a traced context.
func spansOf(t *testing.T, play func(*testing.T, *redislocktest.Manager, context.Context), class redislock.Option, opts ...redislockotel.Option) (all tracetest.SpanStubs) {
	synctest.Test(t, func(t *testing.T) {
		spans := tracetest.NewInMemoryExporter()
		tracers := sdktrace.NewTracerProvider(sdktrace.WithSyncer(spans))
		m := redislocktest.New(t, class, redislockotel.New(append(opts, redislockotel.WithTracerProvider(tracers))...))
		traced, _ := tracers.Tracer("").Start(t.Context(), "request")
		play(t, m, traced)
		require.NoError(t, m.Close()) // delivers all events
		all = spans.GetSpans()
	})
	return all
}

func valueOf(span tracetest.SpanStub, name attribute.Key) string {
	set := attribute.NewSet(span.Attributes...)
	value, _ := set.Value(name)
	return value.AsString()
}

func TestSpansReportErrorsAndIncludeKeysOnlyIfEnabled(t *testing.T) {
	class := redislock.WithClass(func(string) string { return "customer" })
	for _, test := range outcomes {
		t.Run(test.name, func(t *testing.T) {
			find := func(spans tracetest.SpanStubs) tracetest.SpanStub {
				for _, span := range spans {
					if valueOf(span, "redislock.result")+valueOf(span, "redislock.end") == test.outcome {
						return span
					}
				}
				require.FailNow(t, "no such span", "%+v", spans)
				return tracetest.SpanStub{}
			}
			spans := spansOf(t, test.play, class)
			require.NotContains(t, fmt.Sprintf("%+v", spans), private)
			span := find(spans)
			require.Equal(t, test.errorType, valueOf(span, "error.type"))
			if test.errorType == "" {
				require.Equal(t, sdktrace.Status{}, span.Status)
				return
			}
			require.Equal(t, codes.Error, span.Status.Code)
			require.NotEmpty(t, span.Status.Description)

			span = find(spansOf(t, test.play, class, redislockotel.WithKeys()))
			require.Equal(t, test.errorType, valueOf(span, "error.type"))
			require.Equal(t, private, valueOf(span, "redislock.key"))
			require.Contains(t, span.Status.Description, private)
		})
	}
}

// oddKeys differ only where a careless conversion would lose the difference.
var oddKeys = []string{
	"bad\xff\xfeutf", "bad\xfd\xfeutf", "bad\uFFFD\uFFFDutf", `"bad\xff\xfeutf"`, "a\nb", `a\nb`, " a", "a", "\u202Ea", "\x00",
	strings.Repeat("é", 50_000) + "1", strings.Repeat("é", 50_000) + "2", strings.Repeat("\xff", 100), strings.Repeat("\xff", 101),
	strings.Repeat("k", 256), strings.Repeat("k", 257),
}

func TestKeysOfAnyBytesStayDistinctInSpans(t *testing.T) {
	spans := spansOf(t, func(t *testing.T, m *redislocktest.Manager, ctx context.Context) {
		for _, key := range oddKeys {
			m.Hold(key, time.Hour)
			ctx, cancel := context.WithTimeoutCause(ctx, time.Second, errors.New(key))
			m.Acquire(ctx, key, time.Minute)
			cancel()
		}
	}, redislock.WithClass(classOf), redislockotel.WithKeys())
	keys := make(map[string]bool)
	for _, span := range spans {
		key := valueOf(span, "redislock.key")
		keys[key] = true
		require.LessOrEqual(t, len(key), 256)
		require.LessOrEqual(t, len(span.Name), len("lock ")+256)
		require.LessOrEqual(t, len(span.Status.Description), 1024)
		require.True(t, utf8.ValidString(span.Name+" "+key+" "+valueOf(span, "redislock.class")+" "+span.Status.Description), key)
	}
	require.Len(t, keys, len(oddKeys))
	for _, want := range []string{"a", `" a"`, `"bad\xff\xfeutf"`, `"\u202ea"`, strings.Repeat("k", 256)} {
		require.Contains(t, keys, want)
	}
}

func TestNilOptionUsesTheDefault(t *testing.T) {
	m := redislocktest.New(t, redislockotel.New(nil, redislockotel.WithMeterProvider(nil), redislockotel.WithTracerProvider(nil)))
	require.NoError(t, acquire(t, m.LockManager, ctx, "key", time.Minute).Unlock())
}
