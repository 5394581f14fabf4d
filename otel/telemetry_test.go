package redislockotel_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/propagation"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/redislock/redislock"
	redislockotel "github.com/redislock/redislock/otel"
	"github.com/redislock/redislock/redislocktest"
)

var ctx = context.Background()

// connect returns a client of a Redis in this process.
func connect(t *testing.T) *redis.Client {
	server := miniredis.RunT(t)
	server.ClockTTL(true)
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	t.Cleanup(func() { client.Close() })
	return client
}

func newManager(t *testing.T, client *redis.Client, opts ...redislock.Option) *redislock.LockManager {
	m, err := redislock.NewLockManager(client, opts...)
	require.NoError(t, err)
	t.Cleanup(func() { m.Close() })
	return m
}

func acquire(t *testing.T, m *redislock.LockManager, ctx context.Context, key string, ttl time.Duration, opts ...redislock.LockOption) *redislock.Lock {
	l, err := m.Acquire(ctx, key, ttl, opts...)
	require.NoError(t, err)
	return l
}

func classOf(key string) string {
	class, _, _ := strings.Cut(key, ":")
	return class
}

// collect returns the sums and counts of all metrics, by name and attributes, without the
// "redislock." that all begin with.
func collect(t *testing.T, reader sdkmetric.Reader) map[string]float64 {
	var data metricdata.ResourceMetrics
	require.NoError(t, reader.Collect(ctx, &data))
	values := make(map[string]float64)
	for _, scope := range data.ScopeMetrics {
		for _, m := range scope.Metrics {
			name := func(set attribute.Set) string {
				return strings.ReplaceAll(m.Name+"{"+set.Encoded(attribute.DefaultEncoder())+"}", "redislock.", "")
			}
			switch d := m.Data.(type) {
			case metricdata.Sum[int64]:
				for _, p := range d.DataPoints {
					values[name(p.Attributes)] += float64(p.Value)
				}
			case metricdata.Gauge[float64]:
				for _, p := range d.DataPoints {
					values[name(p.Attributes)] = p.Value
				}
			case metricdata.Histogram[float64]:
				for _, p := range d.DataPoints {
					values[name(p.Attributes)] += float64(p.Count)
				}
			default:
				t.Fatalf("%s is a %T", m.Name, d)
			}
		}
	}
	return values
}

func TestMetricsRecordLockOutcomes(t *testing.T) {
	synctest.Test(t, metricsSayWhatHasBecomeOfLocks)
}

func metricsSayWhatHasBecomeOfLocks(t *testing.T) {
	reader := sdkmetric.NewManualReader()
	option := redislockotel.New(
		redislockotel.WithMeterProvider(sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))),
		redislockotel.WithAttributes(attribute.String("redis", "main")),
	)
	locks := redislocktest.New(t, option, redislock.WithClass(classOf))
	m, other := locks.LockManager, locks.Another()
	require.Equal(t, 0.0, collect(t, reader)["events.dropped{redis=main}"], "before there was any lock")

	holder := acquire(t, m, ctx, "order:1", time.Minute)
	waiter := m.Lock(ctx, "order:1", time.Minute)
	_, err := other.TryLock(ctx, "order:1", time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	acquire(t, other, ctx, "report:1", time.Minute)
	<-acquire(t, m, ctx, "report:2", time.Second).Done() // its lease has run out

	broken := acquire(t, m, ctx, "report:3", time.Minute)
	time.Sleep(time.Second) // a loss without a hold time is one that a release has found
	info, err := other.Inspect(ctx, "report:3")
	require.NoError(t, err)
	require.NoError(t, other.Break(ctx, "report:3", info.Holders[0].ID))
	<-broken.Done()
	session := m.Session(ctx)
	own := acquire(t, m, session, "report:4", time.Minute)
	_, err = m.Acquire(session, "report:4", time.Minute)
	require.ErrorIs(t, err, redislock.ErrReentrant)
	require.NoError(t, own.Unlock())

	now := collect(t, reader)
	require.Equal(t, 1.0, now["held{redis=main,class=order}"])
	require.Equal(t, 1.0, now["waiting{redis=main,class=order}"])
	require.Equal(t, 1.0, now["held{redis=main,class=report}"], "of both managers")
	require.Positive(t, now["wait.oldest{redis=main,class=order}"])
	require.Equal(t, 1.0, now["losses{redis=main,cause=expired,class=report}"])

	synctest.Wait() // a request of the waiter that is under way could take the deleted key again
	require.NoError(t, holder.Unlock())
	require.NoError(t, waiter.Wait().Err)
	synctest.Wait()
	require.NoError(t, locks.Client().Del(ctx, "order:1").Err())
	require.ErrorIs(t, waiter.Unlock(), redislock.ErrLost)
	require.NoError(t, m.Close()) // delivers all events
	require.NoError(t, other.Close())

	after := collect(t, reader)
	for name, value := range map[string]float64{
		"held{redis=main,class=report}":                                                        0,
		"handovers{redis=main,class=order}":                                                    1,
		"losses{redis=main,cause=expired,class=report}":                                        1,
		"losses{redis=main,cause=removed,class=order}":                                         1,
		"losses{redis=main,cause=broken,class=report}":                                         1,
		"losses{redis=main,cause=removed,class=report}":                                        0,
		"deadlocks{redis=main,class=report}":                                                   0,
		"hold.duration{redis=main,class=report,end=broken,mode=exclusive}":                     1,
		"wait.duration{redis=main,class=report,immediate=true,mode=exclusive,result=deadlock}": 1,
		"renewals{redis=main,class=order,result=failed}":                                       0,
		"hold.duration{redis=main,class=order,end=released,mode=exclusive}":                    2,
		"hold.duration{redis=main,class=report,end=expired,mode=exclusive}":                    1,
		"wait.duration{redis=main,class=order,immediate=true,mode=exclusive,result=acquired}":  1,
		"wait.duration{redis=main,class=order,immediate=false,mode=exclusive,result=acquired}": 1,
		"wait.duration{redis=main,class=order,immediate=true,mode=exclusive,result=taken}":     1,
	} {
		got, found := after[name]
		require.True(t, found, "%s is not among %v", name, after)
		require.Equal(t, value, got, name)
	}
	for name := range after {
		require.NotContains(t, name, "order:1", "keys have no bound")
	}
}

func TestRenewalMetricRecordsTheRemainingLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader := sdkmetric.NewManualReader()
		meters := sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))
		locks := redislocktest.New(t, redislockotel.New(redislockotel.WithMeterProvider(meters)))
		l := acquire(t, locks.LockManager, ctx, "key", 3*time.Second, redislock.WithAutoRenew(redislock.UntilUnlock))
		time.Sleep(2500 * time.Millisecond)
		require.Equal(t, 2.0, collect(t, reader)["lease.remaining{mode=exclusive}"])
		require.NoError(t, l.Unlock())
	})
}

func TestSpansArePartOfTheCallersTrace(t *testing.T) {
	client := connect(t)
	spans := tracetest.NewInMemoryExporter()
	tracers := sdktrace.NewTracerProvider(sdktrace.WithSyncer(spans))
	option := redislockotel.New(redislockotel.WithTracerProvider(tracers), redislockotel.WithKeys())
	m := newManager(t, client, option, redislock.WithClass(classOf))

	traced, caller := tracers.Tracer("").Start(ctx, "request")
	untraced := acquire(t, m, ctx, "order:1", time.Minute)
	waiter := m.Lock(traced, "order:1", time.Minute)
	require.NoError(t, untraced.Unlock())
	require.NoError(t, waiter.Wait().Err)
	_, err := m.TryLock(traced, "order:1", time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.NoError(t, waiter.Unlock())
	caller.End()
	require.NoError(t, m.Close())

	var names []string
	for _, span := range spans.GetSpans() {
		if span.Name == "request" {
			continue
		}
		names = append(names, span.Name)
		require.Equal(t, caller.SpanContext().SpanID(), span.Parent.SpanID())
		require.False(t, span.EndTime.Before(span.StartTime))
		require.Contains(t, span.Attributes, attribute.String("redislock.key", "order:1"))
		for _, a := range span.Attributes {
			require.NotContains(t, a.Value.String(), waiter.Value(), "whoever knows the value can release the lock")
		}
	}
	require.Equal(t, []string{"lock order", "lock order", "hold order"}, names)
}

// The process already knows the first holder's trace. The second holder is in another process, and its note names its
// trace.
func TestSpanOfAWaitIsLinkedToTheHolders(t *testing.T) {
	client := connect(t)
	spans := tracetest.NewInMemoryExporter()
	tracers := sdktrace.NewTracerProvider(sdktrace.WithSyncer(spans))
	m, other := newManager(t, client, redislockotel.New(redislockotel.WithTracerProvider(tracers))), newManager(t, client)
	trace := func(name string) (context.Context, propagation.MapCarrier, string) {
		traced, span := tracers.Tracer("").Start(ctx, name)
		note := propagation.MapCarrier{"job": "42"}
		propagation.TraceContext{}.Inject(traced, note)
		return traced, note, span.SpanContext().SpanID().String()
	}
	linksOf := func(parent string) (links []string) {
		find := func() bool { // the span of the wait, which comes after the fact
			for _, span := range spans.GetSpans() {
				if span.Parent.SpanID().String() != parent || strings.HasPrefix(span.Name, "hold") {
					continue
				}
				for _, link := range span.Links {
					links = append(links, link.SpanContext.SpanID().String())
				}
				return true
			}
			return false
		}
		require.Eventually(t, find, 30*time.Second, time.Millisecond)
		return links
	}
	theirs, note, deploy := trace("deploy")
	local, _, report := trace("report")
	first, _, served := trace("served")

	holder := acquire(t, m, local, "key", time.Minute)
	waiter := m.Lock(first, "key", time.Minute)
	require.Eventually(t, func() bool { return m.Stats().Queued == 1 }, 30*time.Second, time.Millisecond)
	require.NoError(t, holder.Unlock())
	require.NoError(t, waiter.Wait().Err)
	require.NoError(t, waiter.Unlock())
	require.Equal(t, []string{report}, linksOf(served))

	// The other process's note is fetched during the wait, which may take a long time on a busy machine.
	for name, ends := range map[string]func(context.Context, *redislock.Lock, time.Duration){
		"served by another process": func(ctx context.Context, holder *redislock.Lock, after time.Duration) {
			waiter := m.Lock(ctx, holder.Key(), time.Minute)
			time.Sleep(after)
			require.NoError(t, holder.Unlock())
			require.NoError(t, waiter.Wait().Err)
			require.NoError(t, waiter.Unlock())
		},
		"in vain": func(ctx context.Context, holder *redislock.Lock, after time.Duration) {
			_, err := m.Acquire(ctx, holder.Key(), time.Minute, redislock.WithWaitTimeout(after))
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
			require.NoError(t, holder.Unlock())
		},
	} {
		var links []string
		for after := 50 * time.Millisecond; links == nil && after < 10*time.Second; after *= 2 {
			waits, _, parent := trace(name)
			ends(waits, acquire(t, other, theirs, "another", time.Minute, redislock.WithNote(note)), after)
			links = linksOf(parent)
		}
		require.Equal(t, []string{deploy}, links, name)
	}
}
