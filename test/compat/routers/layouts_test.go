package routers

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gin-gonic/gin"
	echo4 "github.com/labstack/echo/v4"
	echo5 "github.com/labstack/echo/v5"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

func init() {
	gin.SetMode(gin.ReleaseMode)
	gin.DefaultErrorWriter = io.Discard
}

// A handler writes to its router's writer. It returns 0, or a status with which to fail in the router's own way.
type handler func(w http.ResponseWriter, r *http.Request) (failure int)

// routers serve a handler at POST /orders, each in its layout.
var routers = map[string]func(*testing.T, *redislocktest.Manager, handler) http.Handler{
	"net/http": func(t *testing.T, locks *redislocktest.Manager, h handler) http.Handler {
		routes := http.NewServeMux()
		routes.HandleFunc("POST /orders", func(w http.ResponseWriter, r *http.Request) {
			if failure := h(w, r); failure != 0 {
				http.Error(w, "failed", failure)
			}
		})
		protected, err := protect(routes, locks.LockManager, locks.Client())
		require.NoError(t, err)
		return compress(protected)
	},
	"Echo 4": func(t *testing.T, locks *redislocktest.Manager, h handler) http.Handler {
		e, err := newEcho(locks.LockManager, locks.Client())
		require.NoError(t, err)
		e.Logger.SetOutput(io.Discard)
		e.POST("/orders", func(c echo4.Context) error {
			if failure := h(c.Response(), c.Request()); failure != 0 {
				return echo4.NewHTTPError(failure, "failed")
			}
			return nil
		})
		return e
	},
	"Echo 5": func(t *testing.T, locks *redislocktest.Manager, h handler) http.Handler {
		e, err := newEcho5(locks.LockManager, locks.Client())
		require.NoError(t, err)
		e.Logger = slog.New(slog.DiscardHandler)
		e.POST("/orders", func(c *echo5.Context) error {
			if failure := h(c.Response(), c.Request()); failure != 0 {
				return echo5.NewHTTPError(failure, "failed")
			}
			return nil
		})
		return e
	},
	"Gin": func(t *testing.T, locks *redislocktest.Manager, h handler) http.Handler {
		g, err := newGin(locks.LockManager, locks.Client())
		require.NoError(t, err)
		g.POST("/orders", func(c *gin.Context) {
			if failure := h(c.Writer, c.Request); failure != 0 {
				c.AbortWithStatusJSON(failure, "failed")
			}
		})
		return g
	},
}

func receipt(w http.ResponseWriter, r *http.Request) int {
	w.WriteHeader(http.StatusCreated)
	fmt.Fprint(w, "receipt of ", userOf(r))
	return 0
}

func flush(w http.ResponseWriter) { _ = http.NewResponseController(w).Flush() } // net/http's layout cannot

// outlast returns just after the request's deadline. At the very same instant, the scheduler would decide whether
// http.TimeoutHandler sends its own response or the handler's.
func outlast(r *http.Request) {
	<-r.Context().Done()
	time.Sleep(time.Millisecond)
}

// A result is what a row expects.
type result struct {
	replies []string // for each request: the status, "replayed" if it is, a colon and a part of the body
	runs    int32    // of the handler
	logged  string   // a part of the middleware's only record; empty if it has none
}

const (
	unknownOutcome = "its outcome is unknown"
	emptySuccess   = "an empty 200 is stored"
	hiddenError    = "an error status came too late"
)

var (
	twice    = []request{{}, {}}
	runAgain = result{replies: []string{"500:", "201:receipt of ann", "201 replayed:receipt of ann"}, runs: 2}
)

var rows = []struct {
	name     string
	first    handler // the first run; later ones give a receipt
	requests []request
	want     result
	except   map[string]result // by router
}{{
	name:     "two users with one key",
	first:    receipt,
	requests: []request{{}, {user: "bob"}, {}, {user: "bob"}},
	want:     result{runs: 2, replies: []string{"201:receipt of ann", "201:receipt of bob", "201 replayed:receipt of ann", "201 replayed:receipt of bob"}},
}, {
	name:     "a signed-out retry",
	first:    receipt,
	requests: []request{{}, {signedOut: true}, {}},
	want:     result{runs: 1, replies: []string{"201:receipt of ann", "401:", "201 replayed:receipt of ann"}},
}, {
	name:     "no key",
	first:    func(http.ResponseWriter, *http.Request) int { return http.StatusPaymentRequired },
	requests: []request{{noKey: true}, {noKey: true}, {noKey: true}},
	want:     result{runs: 3, replies: []string{"402:failed", "201:receipt of ann", "201:receipt of ann"}},
}, {
	name:     "an unknown route",
	requests: []request{{path: "/other"}, {path: "/other"}, {path: "/other", noKey: true}},
	want:     result{replies: []string{"404:", "404 replayed:", "404:"}},
}, {
	name:     "a status without a body",
	first:    func(w http.ResponseWriter, _ *http.Request) int { w.WriteHeader(http.StatusAccepted); return 0 },
	requests: twice,
	want:     result{runs: 1, replies: []string{"202:", "202 replayed:"}},
}, {
	name:     "a silent success",
	first:    func(http.ResponseWriter, *http.Request) int { return 0 },
	requests: twice,
	want:     result{runs: 1, replies: []string{"200:", "200 replayed:"}},
}, {
	name:     "a returned error",
	first:    func(http.ResponseWriter, *http.Request) int { return http.StatusPaymentRequired },
	requests: twice,
	want:     result{runs: 1, replies: []string{"402:failed", "402 replayed:failed"}},
}, {
	name:     "a returned error that invites a retry",
	first:    func(http.ResponseWriter, *http.Request) int { return http.StatusInternalServerError },
	requests: []request{{}, {}, {}},
	want:     runAgain,
}, {
	name:     "a panic before the body",
	first:    func(http.ResponseWriter, *http.Request) int { panic("a fault") },
	requests: []request{{}, {}, {}},
	want:     runAgain,
}, {
	name:     "a panic in the middle of the body",
	first:    func(w http.ResponseWriter, _ *http.Request) int { fmt.Fprint(w, "rece"); flush(w); panic("a fault") },
	requests: []request{{}, {}, {}},
	want:     runAgain,
}, {
	name: "a panic that Gin takes for a client's disconnect",
	first: func(http.ResponseWriter, *http.Request) int {
		panic(errors.Join(errors.New("the bank hung up"), http.ErrAbortHandler))
	},
	requests: []request{{}, {}, {}},
	want:     runAgain,
}, {
	name:     "a handler that gives up",
	first:    func(_ http.ResponseWriter, r *http.Request) int { outlast(r); return 0 },
	requests: twice,
	want:     result{runs: 1, replies: []string{"500:unknown", "500 replayed:unknown"}, logged: unknownOutcome},
	except: map[string]result{
		"net/http": {runs: 1, replies: []string{"503:", "500 replayed:unknown"}, logged: unknownOutcome},
	},
}, {
	name: "a handler that gives up with an error",
	first: func(_ http.ResponseWriter, r *http.Request) int {
		outlast(r)
		return http.StatusServiceUnavailable
	},
	requests: twice,
	want:     result{runs: 2, replies: []string{"503:", "201:receipt of ann"}},
}, {
	name:     "a late success",
	first:    func(w http.ResponseWriter, r *http.Request) int { outlast(r); return receipt(w, r) },
	requests: twice,
	want:     result{runs: 1, replies: []string{"201:receipt of ann", "201 replayed:receipt of ann"}},
	except: map[string]result{
		"net/http": {runs: 1, replies: []string{"503:", "201 replayed:receipt of ann"}},
	},
}, {
	name: "a late, bare 200",
	first: func(w http.ResponseWriter, r *http.Request) int {
		outlast(r)
		w.WriteHeader(http.StatusOK)
		return 0
	},
	requests: twice,
	want:     result{runs: 1, replies: []string{"200:", "200 replayed:"}, logged: emptySuccess},
	except: map[string]result{
		"net/http": {runs: 1, replies: []string{"503:", "200 replayed:"}, logged: emptySuccess},
		"Gin":      {runs: 1, replies: []string{"500:unknown", "500 replayed:unknown"}, logged: unknownOutcome},
	},
}, {
	// In this row and the next, a 200 is a false success that no layout prevents, as the README says.
	name:     "a flush and then an error",
	first:    func(w http.ResponseWriter, _ *http.Request) int { flush(w); return http.StatusServiceUnavailable },
	requests: twice,
	want:     result{runs: 1, replies: []string{"200:", "200 replayed:"}},
	except: map[string]result{
		"net/http": {runs: 2, replies: []string{"503:failed", "201:receipt of ann"}},
		"Echo 4":   {runs: 1, replies: []string{"200:failed", "200 replayed:failed"}, logged: hiddenError},
	},
}, {
	name:     "a flush, and then the handler gives up",
	first:    func(w http.ResponseWriter, r *http.Request) int { flush(w); outlast(r); return 0 },
	requests: twice,
	want:     result{runs: 1, replies: []string{"200:", "200 replayed:"}, logged: emptySuccess},
	except: map[string]result{
		"net/http": {runs: 1, replies: []string{"503:", "500 replayed:unknown"}, logged: unknownOutcome},
		"Echo 4":   {runs: 1, replies: []string{"500:unknown", "500 replayed:unknown"}, logged: unknownOutcome},
	},
}}

// Each row runs twice: with compression for the first request and every second one after it, and for the others.
func TestLayouts(t *testing.T) {
	addUsers(t)
	for router, layout := range routers {
		for _, row := range rows {
			want, ok := row.except[router]
			if !ok {
				want = row.want
			}
			for parity, compression := range []string{"compressed first", "compressed second"} {
				t.Run(router+"/"+row.name+"/"+compression, func(t *testing.T) {
					log := adaptertest.DefaultTranscript(t)
					synctest.Test(t, func(t *testing.T) {
						var runs atomic.Int32
						client := serve(t, layout(t, redislocktest.New(t), func(w http.ResponseWriter, r *http.Request) int {
							if runs.Add(1) == 1 {
								return row.first(w, r)
							}
							return receipt(w, r)
						}))
						require.Len(t, want.replies, len(row.requests))
						for i, r := range row.requests {
							r.gzip = i%2 == parity
							requireReply(t, want.replies[i], r, r.send(t, client))
							time.Sleep(time.Second) // for a handler behind http.TimeoutHandler
						}
						require.Equal(t, want.runs, runs.Load(), "runs of the handler")
					})
					requireLogged(t, want.logged, log.String())
				})
			}
		}
	}
}

// The retries wait for the lease of an instance that has vanished. The one that gets the lock needs time for its work.
func TestRetryAfterACrashIsNotCutShort(t *testing.T) {
	addUsers(t)
	adaptertest.DefaultTranscript(t)
	for router, layout := range routers {
		t.Run(router, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				var key string
				client := serve(t, layout(t, locks, func(w http.ResponseWriter, r *http.Request) int {
					if key == "" {
						key = redislock.FromContext(r.Context()).Key()
						return http.StatusInternalServerError
					}
					if time.Sleep(2 * time.Second); r.Context().Err() != nil {
						return 0
					}
					return receipt(w, r)
				}))
				got := request{}.send(t, client)
				locks.Hold(key, 29*time.Second)
				for i := 0; i < 12 && got.status != http.StatusCreated; i++ {
					got = request{}.send(t, client)
				}
				require.Equal(t, http.StatusCreated, got.status, got.body)
			})
		})
	}
}

// A router must not turn a handler that gives up into a success, which would be stored.
func TestOnlyASuccessIsReplayedAfterALostLock(t *testing.T) {
	addUsers(t)
	adaptertest.DefaultTranscript(t)
	for router, layout := range routers {
		for name, c := range map[string]struct {
			then    handler
			replies []string
		}{
			"a success": {receipt, []string{"201:receipt of ann", "201 replayed:receipt of ann"}},
			"silence":   {func(http.ResponseWriter, *http.Request) int { return 0 }, []string{"503:interrupted", "201:receipt of ann"}},
			"an error":  {func(http.ResponseWriter, *http.Request) int { return http.StatusConflict }, []string{"409:failed", "201:receipt of ann"}},
		} {
			t.Run(router+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					locks := redislocktest.New(t)
					var runs atomic.Int32
					client := serve(t, layout(t, locks, func(w http.ResponseWriter, r *http.Request) int {
						if runs.Add(1) > 1 {
							return receipt(w, r)
						}
						key := redislock.FromContext(r.Context()).Key()
						info, err := locks.Inspect(t.Context(), key)
						if err == nil {
							err = locks.Break(t.Context(), key, info.Holders[0].ID)
						}
						if err != nil {
							t.Error(err)
						}
						<-r.Context().Done()
						return c.then(w, r)
					}))
					for _, want := range c.replies {
						r := request{gzip: true}
						requireReply(t, want, r, r.send(t, client))
					}
				})
			})
		}
	}
}

func requireReply(t *testing.T, want string, r request, got reply) {
	t.Helper()
	wantHead, wantBody, _ := strings.Cut(want, ":")
	head := fmt.Sprint(got.status)
	if got.replayed {
		head += " replayed"
	}
	require.Equal(t, wantHead, head, got.body)
	if got.status == http.StatusCreated {
		require.Equal(t, wantBody, got.body)
		require.Equal(t, r.gzip, got.compressed, "compressed")
	} else {
		require.Contains(t, got.body, wantBody)
		require.NotContains(t, got.body, "rece", "a part of a receipt")
	}
}

func requireLogged(t *testing.T, want, log string) {
	t.Helper()
	if want == "" {
		require.NotContains(t, log, "idempotency: ")
		return
	}
	require.Equal(t, 1, strings.Count(log, "idempotency: "), log)
	require.Contains(t, log, want)
	require.Contains(t, log, "/orders", "the route")
}
