package idempotency_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/adapters/idempotency"
	"github.com/redislock/redislock/redislocktest"
)

func nobody(*http.Request) string { return "" }

func behind(t *testing.T, c idempotency.Config, h http.Handler) http.Handler {
	t.Helper()
	middleware, err := idempotency.New(c)
	require.NoError(t, err)
	return middleware(h)
}

// outer is a middleware that sets headers, some of them for each request anew.
func outer(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id := r.Header.Get("Id")
		w.Header().Add("Vary", "Origin")
		w.Header().Add("Set-Cookie", "session="+id)
		w.Header().Add("Server-Timing", "auth;desc="+id)
		w.Header().Set("Request-Id", id)
		w.Header().Set("Cache-Control", "private")
		w.Header().Set("X-Frame-Options", "DENY")
		next.ServeHTTP(w, r)
	})
}

func TestMiddlewareLeavesHeadersUnchanged(t *testing.T) {
	locks := redislocktest.New(t)
	handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if w.Header().Get("Request-Id") == "" {
			t.Error("the handler does not see the headers of outer middleware")
		}
		w.Header().Set("Vary", "Accept")
		w.Header().Add("Set-Cookie", "cart=empty")
		w.Header().Add("Server-Timing", "db")
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Del("X-Frame-Options")
		w.Header().Set("Location", "/orders/1")
	})
	h := outer(behind(t, forCaller(locks, "ann"), handler))
	for _, id := range []string{"first", "second"} {
		want := send(outer(handler), "key", "tea", "Id", id).Header()
		if id == "second" {
			want.Set("Idempotent-Replayed", "true")
		}
		require.Equal(t, want, send(h, "key", "tea", "Id", id).Header())
	}
}

func TestHeaderThatIsNotUTF8IsReplayedUnchanged(t *testing.T) {
	locks := redislocktest.New(t)
	values := []string{"caf\xe9", "café", ""}
	h := behind(t, idempotency.Config{Locks: locks.LockManager, Redis: locks.Client(), Caller: nobody},
		http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header()["Place"] = values }))
	require.Equal(t, values, send(h, "key", "tea").Header()["Place"])
	require.Equal(t, http.Header{"Place": values, "Idempotent-Replayed": {"true"}}, send(h, "key", "tea").Header())

	names := locks.Client().Keys(t.Context(), "idempotency:answer:*").Val()
	require.NotEmpty(t, names)
	var earlier struct{ Head http.Header } // imitates how earlier releases read an answer
	require.NoError(t, json.Unmarshal([]byte(locks.Client().Get(t.Context(), names[0]).Val()), &earlier))
	require.Equal(t, http.Header{"Place": {"caf\ufffd", "café", ""}}, earlier.Head)
}

func TestHandlerFindsAFencingTokenWhateverTheSpelling(t *testing.T) {
	locks := redislocktest.New(t)
	var tokens []int64
	h := behind(t, idempotency.Config{Locks: locks.LockManager, Redis: locks.Client(), Caller: nobody},
		http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			tokens = append(tokens, redislock.FromContext(r.Context()).Token())
			w.WriteHeader(http.StatusInternalServerError)
		}))
	for _, key := range spellings {
		send(h, key, "tea")
	}
	require.Len(t, tokens, len(spellings))
	require.Positive(t, tokens[0])
	require.IsIncreasing(t, tokens)
}

func TestResponseThatAsksForARetryIsNotStored(t *testing.T) {
	locks := redislocktest.New(t)
	for _, c := range []struct {
		status     int
		retryAfter string
		stored     bool
	}{
		{202, "3", true}, {303, "", true}, {400, "", true}, {409, "", true},
		{409, "3", false}, {413, "3", false}, {307, "", false}, {308, "", false}, {401, "", false}, {408, "", false},
		{421, "", false}, {425, "", false}, {429, "", false}, {503, "", false},
	} {
		calls := 0
		h := behind(t, idempotency.Config{Locks: locks.LockManager, Redis: locks.Client(), Caller: nobody},
			http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				calls++
				if c.retryAfter != "" {
					w.Header().Set("Retry-After", c.retryAfter)
				}
				w.WriteHeader(c.status)
			}))
		for range 2 {
			require.Equal(t, c.status, send(h, fmt.Sprint(c), "tea").Code)
		}
		require.Equal(t, c.stored, calls == 1, "%+v", c)
	}
}
