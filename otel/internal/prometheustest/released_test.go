package prometheustest

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Dashboards and alerts depend on these names, types and labels, as Prometheus has them. They were released up to
// c00b2994: metrics may be added, but none of these may change.
func TestReleasedMetricsStillExist(t *testing.T) {
	released := map[string]string{
		"redislock_wait_duration_seconds": "histogram class immediate mode result",
		"redislock_hold_duration_seconds": "histogram class end mode",
		"redislock_lease_remaining":       "histogram class mode",
		"redislock_held":                  "gauge class",
		"redislock_waiting":               "gauge class",
		"redislock_wait_oldest_seconds":   "gauge class",
		"redislock_handovers_total":       "counter class",
		"redislock_renewals_total":        "counter class result",
		"redislock_losses_total":          "counter cause class",
		"redislock_deadlocks_total":       "counter class",
		"redislock_requests":              "gauge",
		"redislock_nodes_away":            "gauge",
		"redislock_events_dropped_total":  "counter",
	}
	text := scrape(t, "south", "order:1")
	scraped := make(map[string]string)
	for _, family := range strings.Split(text, "# TYPE ")[1:] {
		head := strings.Fields(family)
		labels := make(map[string]bool)
		for _, label := range regexp.MustCompile(`[{,]redislock_(\w+)=`).FindAllStringSubmatch(family, -1) {
			labels[label[1]] = true
		}
		scraped[head[0]] = strings.Join(append([]string{head[1]}, slices.Sorted(maps.Keys(labels))...), " ")
	}
	for name, want := range released {
		require.Equal(t, want, scraped[name], "%s in %v", name, scraped)
	}
	for _, value := range []string{
		`result="ok"`, `result="late"`, `result="failed"`, `cause="expired"`, `cause="removed"`, `cause="broken"`,
		`result="acquired"`, `end="released"`, `mode="exclusive"`, `immediate="true"`,
	} {
		require.Contains(t, text, "redislock_"+value)
	}
}
