package idempotency_test

import (
	"compress/gzip"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/adapters/idempotency"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/redislocktest"
)

const (
	emptyCaller   = "Caller is empty"
	emptySuccess  = "an empty 200 is stored"
	hiddenError   = "an error status came too late"
	largeResponse = "a stored response is larger than 16 MiB"
)

// secret is in every part of a request that can carry credentials.
const secret = "hunter2"

// sendSecrets sends a request that has a second to finish. change may be nil.
func sendSecrets(t *testing.T, h http.Handler, key any, change func(*http.Request)) *httptest.ResponseRecorder {
	ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, fmt.Errorf("too late for %s", secret))
	defer cancel()
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/orders/"+secret+"?token="+secret, strings.NewReader(secret))
	r.Header.Set("Idempotency-Key", fmt.Sprint(secret, key))
	r.Header.Set("Authorization", "Bearer "+secret)
	if change != nil {
		change(r)
	}
	answer, routes := httptest.NewRecorder(), http.NewServeMux()
	routes.Handle("POST /orders/{token}", h)
	routes.ServeHTTP(answer, r)
	return answer
}

// instead replaces a request's Authorization.
func instead(header string) func(*http.Request) {
	return func(r *http.Request) {
		r.Header.Del("Authorization")
		r.Header.Set(header, secret)
	}
}

func TestOnlyDoubtfulResultsCauseAWarning(t *testing.T) {
	done := func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "done") }
	late := func(then http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) { <-r.Context().Done(); then(w, r) }
	}
	statuses := func(all ...int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			for _, status := range all {
				w.WriteHeader(status)
			}
		}
	}
	flushed := func(then http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) { w.(http.Flusher).Flush(); then(w, r) }
	}
	zipped := func(text string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Encoding", "gzip")
			body := gzip.NewWriter(w)
			io.WriteString(body, text)
			body.Flush()
		}
	}
	withCertificate := func(r *http.Request) {
		r.Header.Del("Authorization")
		r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{{}}}
	}
	for name, c := range map[string]struct {
		noCaller bool
		change   func(*http.Request)
		handler  http.HandlerFunc
		status   int
		warning  string
	}{
		"a caller":                  {handler: done, status: 200},
		"no caller, no credentials": {noCaller: true, change: instead("Accept"), handler: done, status: 200},
		"no caller, no key":         {noCaller: true, change: func(r *http.Request) { r.Header.Del("Idempotency-Key") }, handler: done, status: 200},
		"no caller, Authorization":  {noCaller: true, handler: done, status: 200, warning: emptyCaller},
		"no caller, a cookie":       {noCaller: true, change: instead("Cookie"), handler: done, status: 200, warning: emptyCaller},
		"no caller, an API key":     {noCaller: true, change: instead("X-API-Key"), handler: done, status: 200, warning: emptyCaller},
		"no caller, a certificate":  {noCaller: true, change: withCertificate, handler: done, status: 200, warning: emptyCaller},

		"an empty 200 in time":     {handler: statuses(200), status: 200},
		"a late body":              {handler: late(done), status: 200},
		"a late, compressed body":  {handler: late(zipped("done")), status: 200},
		"a late 204":               {handler: late(statuses(204)), status: 204},
		"a late, empty 200":        {handler: late(statuses(200)), status: 200, warning: emptySuccess},
		"a late, empty gzip":       {handler: late(zipped("")), status: 200, warning: emptySuccess},
		"a body after a flush":     {handler: flushed(done), status: 200},
		"a success after a flush":  {handler: flushed(statuses(201)), status: 200},
		"an error after an error":  {handler: statuses(402, 500), status: 402},
		"an error after a flush":   {handler: flushed(statuses(503)), status: 200, warning: hiddenError},
		"an error after a success": {handler: statuses(201, 400), status: 201, warning: hiddenError},
	} {
		t.Run(name, func(t *testing.T) {
			log := adaptertest.DefaultTranscript(t)
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				config := idempotency.Config{Locks: locks.LockManager, Redis: locks.Client(), Caller: anybody, IgnoreFlush: true}
				if !c.noCaller {
					config.Caller = func(*http.Request) string { return secret }
				}
				h := behind(t, config, c.handler)
				for range 2 {
					require.Equal(t, c.status, sendSecrets(t, h, "key", c.change).Code)
				}
			})
			if c.warning == "" {
				require.Empty(t, log.String())
				return
			}
			require.Equal(t, 1, strings.Count(log.String(), "\n"), log.String())
			require.Contains(t, log.String(), `level=WARN msg="idempotency: `+c.warning)
			require.Contains(t, log.String(), `pattern="POST /orders/{token}"`)
			require.NotContains(t, log.String(), secret)
		})
	}
}

func TestLargeResponseIsStoredWithAWarning(t *testing.T) {
	t.Parallel()
	const size = 16<<20 + 1
	store := redistest.Start(t).Client(func(o *redis.Options) { o.ReadTimeout, o.WriteTimeout = time.Minute, time.Minute })
	log := new(adaptertest.Transcript)
	config := idempotency.Config{Locks: redislocktest.New(t).LockManager, Redis: store, Caller: nobody, Logger: log.Logger()}
	h := behind(t, config, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, size)) }))
	require.Equal(t, size, send(h, "key", "tea").Body.Len())
	require.EqualValues(t, 1, store.DBSize(t.Context()).Val())
	log.Await(t, largeResponse)
	require.Equal(t, 1, strings.Count(log.String(), largeResponse), log.String())
}

func TestEachKindOfWarningHasItsOwnRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, log := redislocktest.New(t), new(adaptertest.Transcript)
		config := idempotency.Config{Locks: locks.LockManager, Redis: locks.Client(), Caller: anybody, Logger: log.Logger()}
		h := behind(t, config, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			<-r.Context().Done()
			w.WriteHeader(http.StatusOK)
			w.WriteHeader(http.StatusServiceUnavailable)
		}))
		requireEach := func(n int) {
			t.Helper()
			for _, kind := range []string{"credentials=Cookie", "credentials=Authorization", emptySuccess, hiddenError} {
				require.Equal(t, n, strings.Count(log.String(), kind), kind)
			}
		}
		for i := range 10 {
			sendSecrets(t, h, i, instead("Cookie"))
			sendSecrets(t, h, -1-i, nil)
		}
		requireEach(1)
		require.NotContains(t, log.String(), "omitted")

		time.Sleep(time.Minute)
		sendSecrets(t, h, "a", instead("Cookie"))
		sendSecrets(t, h, "b", nil)
		requireEach(2)
		require.Equal(t, 2, strings.Count(log.String(), "omitted=9\n"))
		require.Equal(t, 2, strings.Count(log.String(), "omitted=19\n"))
	})
}
