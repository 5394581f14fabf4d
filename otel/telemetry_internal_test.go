package redislockotel

import (
	"context"
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/metric/noop"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"

	"github.com/redislock/redislock"
)

// Allocations matter here because every lock produces events.
func TestMetricsAllocateNothingForALock(t *testing.T) {
	observer := newTelemetry(newConfig([]Option{WithMeterProvider(sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewManualReader())))}))
	e := redislock.Event{Class: "order", Mode: redislock.Exclusive, Wait: time.Millisecond, Hold: time.Second, Ctx: context.Background()}
	require.Zero(t, testing.AllocsPerRun(1000, func() {
		e.Kind = redislock.EventAcquired
		observer.Observe(e)
		e.Kind = redislock.EventReleased
		observer.Observe(e)
	}))
}

// countedMeters counts the callbacks that are registered with its meters.
type countedMeters struct {
	noop.MeterProvider
	callbacks []metric.Callback
}

func (p *countedMeters) Meter(string, ...metric.MeterOption) metric.Meter { return countedMeter{of: p} }

type countedMeter struct {
	noop.Meter
	of *countedMeters
}

func (m countedMeter) RegisterCallback(f metric.Callback, _ ...metric.Observable) (metric.Registration, error) {
	m.of.callbacks = append(m.of.callbacks, f)
	return noop.Registration{}, nil
}

func TestIdenticalOptionsRegisterOneCallback(t *testing.T) {
	meters, others := new(countedMeters), new(countedMeters)
	for range 10 {
		New(WithMeterProvider(meters))
		New(WithMeterProvider(meters), WithAttributes(attribute.String("redis", "orders")))
		New(WithMeterProvider(others))
		runtime.GC()
	}
	require.Len(t, meters.callbacks, 2)
	require.Len(t, others.callbacks, 1)
}

func TestProviderIsNotKeptAlive(t *testing.T) {
	meters := new(countedMeters)
	New(WithMeterProvider(meters))
	kept := weak.Make(meters)
	runtime.GC()
	require.Nil(t, kept.Value())
}
