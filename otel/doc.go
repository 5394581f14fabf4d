// Package redislockotel reports the locks of a redislock.LockManager to OpenTelemetry. It records metrics for wait
// times, hold times, losses and renewals, and adds spans to the callers' traces.
//
//	manager, err := redislock.NewLockManager(client, redislockotel.New())
//
// Metrics have the attribute redislock.class if redislock.WithClass is given, and other low-cardinality attributes.
// They never include the key, because the number of keys is unbounded. Spans include it only with [WithKeys].
//
// https://github.com/redislock/redislock/blob/main/otel/README.md lists the metrics and spans. The files grafana.json and
// alerts.yaml contain a dashboard and alert rules that use the metrics' Prometheus names.
package redislockotel
