package idempotency_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/adapters/idempotency"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

func anybody(*http.Request) string { return "" }

// Without a key, the handler has net/http's own writer and request.
func TestKeyChangesNeitherLateHeadersNorThePattern(t *testing.T) {
	locks := redislocktest.New(t)
	once, err := idempotency.New(idempotency.Config{Locks: locks.LockManager, Redis: locks.Client(), Caller: anybody})
	require.NoError(t, err)
	mux, patterns := http.NewServeMux(), make(chan string, 3)
	mux.HandleFunc("POST /orders", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Early", "kept")
		w.Header().Set("Trailer", "Other, checksum")
		w.WriteHeader(http.StatusCreated)
		w.Header().Del("Early")
		w.Header().Set("Late", "dropped")
		w.Header().Set("Checksum", "1")
		w.Header().Set(http.TrailerPrefix+"Undeclared", "2")
	})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		once(mux).ServeHTTP(w, r)
		patterns <- r.Pattern
	}))
	defer server.Close()

	for _, key := range []string{"", "one", "one"} { // the last is replayed
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL+"/orders", nil)
		require.NoError(t, err)
		request.Header.Set("Idempotency-Key", key)
		response, err := server.Client().Do(request)
		require.NoError(t, err)
		_, err = io.Copy(io.Discard, response.Body)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Equal(t, "kept", response.Header.Get("Early"), key)
		require.Empty(t, response.Header.Get("Late"), key)
		require.Equal(t, "1", response.Trailer.Get("Checksum"), key)
		require.Equal(t, "2", response.Trailer.Get("Undeclared"), key)
	}
	require.Equal(t, "POST /orders", <-patterns, "without a key")
	require.Equal(t, "POST /orders", <-patterns, "with one")
}

func TestRestartGuardMustCoverTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answers := redislocktest.New(t).Client()
		withGuard := func(guard time.Duration) error {
			another, _ := adaptertest.Guarded(t, guard)
			_, err := idempotency.New(idempotency.Config{Locks: another(), Redis: answers, Caller: anybody})
			return err
		}
		err := withGuard(29 * time.Second)
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.ErrorContains(t, err, "restart guard")
		require.NoError(t, withGuard(30*time.Second))
	})
}
