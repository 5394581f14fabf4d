package redislockotel

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"

	"github.com/redislock/redislock"
)

// Allocations matter here because every lock produces events.
func TestMetricsAllocateNothingForALock(t *testing.T) {
	observer := newTelemetry([]Option{WithMeterProvider(sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewManualReader())))})
	e := redislock.Event{Class: "order", Mode: redislock.Exclusive, Wait: time.Millisecond, Hold: time.Second, Ctx: context.Background()}
	require.Zero(t, testing.AllocsPerRun(1000, func() {
		e.Kind = redislock.EventAcquired
		observer.Observe(e)
		e.Kind = redislock.EventReleased
		observer.Observe(e)
	}))
}
