// Package prometheustest tests the metrics as Prometheus scrapes them. It is a package of its own so that Prometheus
// stays out of the go.sum of users.
package prometheustest

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	otelprometheus "go.opentelemetry.io/otel/exporters/prometheus"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.yaml.in/yaml/v3"

	"github.com/redislock/redislock"
	redislockotel "github.com/redislock/redislock/otel"
	"github.com/redislock/redislock/redislocktest"
)

// scrape returns the text that Prometheus scrapes from a service in a region that has locked these keys.
func scrape(t *testing.T, region string, keys ...string) string {
	registry := prometheus.NewRegistry()
	exporter, err := otelprometheus.New(otelprometheus.WithRegisterer(registry))
	require.NoError(t, err)
	option := redislockotel.New(redislockotel.WithMeterProvider(sdkmetric.NewMeterProvider(sdkmetric.WithReader(exporter))),
		redislockotel.WithAttributes(attribute.String("region", region)))
	m := redislocktest.New(t, option, redislock.WithClass(func(key string) string {
		class, _, _ := strings.Cut(key, ":")
		return class
	}))
	for _, key := range keys {
		l, err := m.Acquire(t.Context(), key, time.Minute)
		require.NoError(t, err)
		require.NoError(t, l.Extend(t.Context(), time.Minute))
		require.NoError(t, l.Unlock())
	}
	require.NoError(t, m.Close())

	server := httptest.NewServer(promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	defer server.Close()
	response, err := http.Get(server.URL)
	require.NoError(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, response.StatusCode, "%.1000s", text)
	return string(text)
}

func TestClassesOfAnyBytesAreScrapedAsDistinctSeries(t *testing.T) {
	long := strings.Repeat("é", 50_000)
	oddKeys := []string{"bad\xff\xfeutf", "bad\xfd\xfeutf", "bad\uFFFDutf", `"bad\xff\xfeutf"`, "a\nb", long + "1", long + "2"}
	series := regexp.MustCompile(`(?m)^redislock_held\{.*redislock_class=("(?:[^"\\]|\\.)*")`).FindAllStringSubmatch(scrape(t, "s\xfcd", oddKeys...), -1)
	require.Len(t, series, len(oddKeys))
	for _, match := range series {
		class, err := strconv.Unquote(match[1])
		require.NoError(t, err)
		require.LessOrEqual(t, len(class), 256)
	}
}

// expressions returns all queries in a dashboard or rule file, found under the key "expr".
func expressions(document any) (all []string) {
	switch d := document.(type) {
	case map[string]any:
		for key, value := range d {
			if text, ok := value.(string); ok && key == "expr" {
				all = append(all, text)
			}
			all = append(all, expressions(value)...)
		}
	case []any:
		for _, value := range d {
			all = append(all, expressions(value)...)
		}
	}
	return all
}

// If a query uses a name that Prometheus does not have, the dashboard stays empty or the alert never fires.
func TestDashboardAndAlertsQueryExistingMetrics(t *testing.T) {
	text := scrape(t, "south", "order:1")
	require.Contains(t, text, `redislock_class="order"`)
	scraped := make(map[string]bool) // names of metrics and of their labels
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, "#") {
			for _, name := range regexp.MustCompile(`redislock_\w+`).FindAllString(line, -1) {
				scraped[name] = true
			}
		}
	}

	var dashboard, rules any
	file, err := os.ReadFile("../../grafana.json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(file, &dashboard))
	file, err = os.ReadFile("../../alerts.yaml")
	require.NoError(t, err)
	require.NoError(t, yaml.Unmarshal(file, &rules))
	for of, document := range map[string]any{"grafana.json": dashboard, "alerts.yaml": rules} {
		all := expressions(document)
		require.NotEmpty(t, all, of)
		for _, expr := range all {
			names := regexp.MustCompile(`redislock_\w+`).FindAllString(expr, -1)
			require.NotEmpty(t, names, expr)
			for _, name := range names {
				require.True(t, scraped[name], "%s asks for %s, which is not among %v", of, name, scraped)
			}
		}
	}
}
