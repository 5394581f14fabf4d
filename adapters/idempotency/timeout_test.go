package idempotency_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/adapters/idempotency"
	"github.com/redislock/redislock/internal/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

func TestTimeoutHandlerInsideIsLoggedWhenItGivesUp(t *testing.T) {
	timed := func(h http.Handler) http.Handler { return http.TimeoutHandler(h, time.Second, "") }
	routed := func(h http.Handler) http.Handler { // behind a mux, and a middleware that wraps the writer
		mux := http.NewServeMux()
		mux.Handle("/", timed(h))
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { mux.ServeHTTP(struct{ http.ResponseWriter }{w}, r) })
	}
	for name, c := range map[string]struct {
		outside, inside  func(http.Handler) http.Handler
		takes            time.Duration
		status, warnings int
	}{
		"inside":                      {bare, timed, 2 * time.Second, http.StatusCreated, 1},
		"further inside":              {bare, routed, 2 * time.Second, http.StatusCreated, 1},
		"inside, and in time":         {bare, timed, 0, http.StatusCreated, 0},
		"outside":                     {timed, bare, 2 * time.Second, http.StatusCreated, 0},
		"outside, the handler is 503": {timed, bare, 0, http.StatusServiceUnavailable, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, log := redislocktest.New(t), new(adaptertest.Transcript)
				config := idempotency.Config{Locks: locks.LockManager, Redis: locks.Client(), Caller: nobody, Logger: log.Logger()}
				send(c.outside(behind(t, config, c.inside(&shop{work: takes(c.takes), status: c.status}))), "key", "tea")
				time.Sleep(3 * time.Second)
				require.Equal(t, c.warnings, strings.Count(log.String(), "http.TimeoutHandler"), log.String())
			})
		})
	}
}
