package redislockotel

import (
	"context"
	"errors"

	"go.opentelemetry.io/otel/metric"

	"github.com/redislock/redislock"
)

// buckets are the histogram boundaries for wait and hold times, in seconds.
var buckets = []float64{0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10, 60, 300, 1800}

// A figure is a metric that is read from the counts of a class at collection time, so it adds no cost to locking.
type figure struct {
	instrument       metric.Int64Observable
	attribute, value string // an attribute in addition to the class; empty if there is none
	of               func(c redislock.Counts) int64
}

// instrument creates all metrics.
func (t *telemetry) instrument(meter metric.Meter) error {
	var errs []error
	check := func(err error) { errs = append(errs, err) }
	histogram := func(name, unit, text string, bounds []float64) metric.Float64Histogram {
		h, err := meter.Float64Histogram(name, metric.WithUnit(unit), metric.WithDescription(text),
			metric.WithExplicitBucketBoundaries(bounds...))
		check(err)
		return h
	}
	counter := func(name, unit, text string) metric.Int64ObservableCounter {
		c, err := meter.Int64ObservableCounter(name, metric.WithUnit(unit), metric.WithDescription(text))
		check(err)
		return c
	}
	gauge := func(name, unit, text string) metric.Int64ObservableUpDownCounter {
		g, err := meter.Int64ObservableUpDownCounter(name, metric.WithUnit(unit), metric.WithDescription(text))
		check(err)
		return g
	}

	t.wait = histogram("redislock.wait.duration", "s", "Time from the call for a lock to its outcome.", buckets)
	t.hold = histogram("redislock.hold.duration", "s", "Time for which locks were held.", buckets)
	t.left = histogram("redislock.lease.remaining", "1", "Fraction of the TTL that was left when a lease was renewed.",
		[]float64{0.05, 0.1, 0.2, 0.3, 0.4, 0.5, 0.6, 0.7, 0.8, 0.9, 1})

	held := gauge("redislock.held", "{lock}", "Locks that are held.")
	waiting := gauge("redislock.waiting", "{call}", "Calls that wait for a lock.")
	handovers := counter("redislock.handovers", "{lock}", "Locks that were acquired after a wait in the queue.")
	renewals := counter("redislock.renewals", "{renewal}", "Lease renewals. A renewal is late if less than a third of the lease was left.")
	deadlocks := counter("redislock.deadlocks", "{call}", "Calls that failed in order to resolve a deadlock.")
	losses := counter("redislock.losses", "{lock}", "Locks that were lost while held.")
	figures := []figure{
		{held, "", "", func(c redislock.Counts) int64 { return int64(c.Held) }},
		{waiting, "", "", func(c redislock.Counts) int64 { return int64(c.Waiting) }},
		{handovers, "", "", func(c redislock.Counts) int64 { return int64(c.Handovers) }},
		{renewals, "redislock.result", "ok", func(c redislock.Counts) int64 { return int64(c.Extended - c.ExtendedLate) }},
		{renewals, "redislock.result", "late", func(c redislock.Counts) int64 { return int64(c.ExtendedLate) }},
		{renewals, "redislock.result", "failed", func(c redislock.Counts) int64 { return int64(c.ExtensionsFailed) }},
		{losses, "redislock.cause", "expired", func(c redislock.Counts) int64 { return int64(c.Expired) }},
		{losses, "redislock.cause", "removed", func(c redislock.Counts) int64 { return int64(c.TakenAway - c.Broken) }},
		{losses, "redislock.cause", "broken", func(c redislock.Counts) int64 { return int64(c.Broken) }},
		{deadlocks, "", "", func(c redislock.Counts) int64 { return int64(c.Deadlocks) }},
	}
	oldest, err := meter.Float64ObservableGauge("redislock.wait.oldest", metric.WithUnit("s"),
		metric.WithDescription("The longest current wait for a lock."))
	check(err)
	requests := gauge("redislock.requests", "{request}", "Requests to Redis that are not answered yet.")
	away := gauge("redislock.nodes.away", "{node}", "Quorum nodes that are unreachable or overdue.")
	dropped := counter("redislock.events.dropped", "{event}", "Events missing from histograms and traces because the buffer was full.")
	if err := errors.Join(errs...); err != nil {
		return err
	}

	all := []metric.Observable{held, waiting, handovers, renewals, deadlocks, losses, oldest, requests, away, dropped}
	_, err = meter.RegisterCallback(func(_ context.Context, o metric.Observer) error {
		s := t.now()
		for class, counts := range s.Classes {
			for _, f := range figures {
				o.ObserveInt64(f.instrument, f.of(counts), t.with(labels{class: class, attribute: f.attribute, value: f.value}))
			}
			o.ObserveFloat64(oldest, counts.OldestWait.Seconds(), t.with(labels{class: class}))
		}
		o.ObserveInt64(requests, int64(s.Requests), t.with(labels{}))
		o.ObserveInt64(away, int64(s.NodesAway), t.with(labels{}))
		o.ObserveInt64(dropped, int64(s.EventsDropped), t.with(labels{}))
		return nil
	}, all...)
	return err
}
