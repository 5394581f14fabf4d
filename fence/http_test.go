package fence_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
)

func TestHandlerAcceptsCurrentTokens(t *testing.T) {
	handler := &fence.Handler{
		Next:  http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }),
		Guard: new(fence.Guard),
	}
	answer := func(ctx context.Context, values ...string) (int, string) {
		r := httptest.NewRequestWithContext(ctx, "PUT", "/", nil)
		for _, value := range values {
			r.Header.Add("Lock-Token", value)
		}
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		return w.Code, strings.TrimSpace(w.Body.String())
	}
	for _, test := range []struct {
		value string
		code  int
		text  string
	}{
		{"34 order:42", 204, ""},
		{"34 order:42", 204, ""},
		{"33 order:42", 412, `fence: "order:42": stale fencing token 33: the highest token seen is 34`},
		{"33 order%3A42", 412, `fence: "order:42": stale fencing token 33: the highest token seen is 34`},
		{"33 order:43", 204, ""},
		{"33 a%20b/%C3%A9", 204, ""},
		{"", 400, `fence: invalid argument: the header Lock-Token is "": want a token and a name, such as 1795317900112233 order:42`},
		{"34", 400, "want a token and a name"},
		{"34 ", 400, "want a token and a name"},
		{"order:42 34", 400, "want a token and a name"},
		{"0 order:42", 400, "want a token and a name"},
		{"99999999999999999999 order:42", 400, "want a token and a name"},
		{"34 100%", 400, "want a token and a name"},
	} {
		code, text := answer(ctx, test.value)
		require.Equal(t, test.code, code, test.value)
		require.Contains(t, text, test.text, test.value)
	}
	code, _ := answer(ctx, "34 order:42", "34 order:43")
	require.Equal(t, 400, code)

	code, text := answer(ctx)
	require.Equal(t, 428, code)
	require.Equal(t, "fence: the header Lock-Token is missing", text)
	handler.Optional = true
	code, _ = answer(ctx)
	require.Equal(t, 204, code)

	require.NoError(t, handler.Guard.Do(ctx, "order:42", 34, func() error {
		ended, cancel := context.WithCancel(ctx)
		cancel()
		code, text := answer(ended, "34 order:42")
		require.Equal(t, 503, code)
		require.Equal(t, "fence: the request ended before it was its turn", text)
		return nil
	}))
}

// A Handler that is given no Guard has one of its own, and refuses stale tokens with it.
func TestHandlerNeedsNoGuard(t *testing.T) {
	handler := &fence.Handler{Next: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
	for _, test := range []struct {
		value string
		code  int
	}{{"34 order:42", 200}, {"33 order:42", 412}} {
		r := httptest.NewRequest("PUT", "/", nil)
		r.Header.Set(fence.Header, test.value)
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		require.Equal(t, test.code, w.Code, test.value)
	}
}

// A roundTripper answers requests in this process.
type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// A closer records whether it was closed.
type closer struct {
	io.Reader
	closed bool
}

func (c *closer) Close() error { c.closed = true; return nil }

func TestTransportSendsTheTokenOfTheContextsLock(t *testing.T) {
	redisServer := miniredis.RunT(t)
	client := redis.NewClient(&redis.Options{Addr: redisServer.Addr()})
	defer client.Close()
	manager, err := redislock.NewLockManager(client)
	require.NoError(t, err)
	defer manager.Close()

	var resource string
	var token int64
	transport := &fence.Transport{Base: roundTripper(func(r *http.Request) (*http.Response, error) {
		var err error
		resource, token, err = fence.FromRequest(r)
		return &http.Response{StatusCode: 204, Body: http.NoBody}, err
	})}
	send := func(ctx context.Context, header string) (body *closer, err error) {
		resource, token = "", 0
		body = &closer{Reader: strings.NewReader("text")}
		r, err := http.NewRequestWithContext(ctx, "PUT", "http://service.example/", body)
		require.NoError(t, err)
		if header != "" {
			r.Header.Set(fence.Header, header)
		}
		before := r.Header.Clone()
		response, err := transport.RoundTrip(r)
		require.Equal(t, before, r.Header, "a RoundTripper leaves the request as it is")
		if err == nil {
			require.NoError(t, response.Body.Close())
		}
		return body, err
	}

	const key = "an order: 100 % größer/älter\n"
	require.NoError(t, manager.Do(ctx, key, time.Minute, func(ctx context.Context) error {
		held := redislock.FromContext(ctx)
		_, err := send(ctx, "")
		require.NoError(t, err)
		require.Equal(t, key, resource)
		require.Equal(t, held.Token(), token)

		_, err = send(ctx, "7 other")
		require.NoError(t, err)
		require.Equal(t, "other", resource, "the caller's own header goes first")

		waiting := manager.Lock(context.Background(), key, time.Minute)
		defer waiting.Unlock()
		of, cancel := waiting.Context(context.Background())
		defer cancel()
		body, err := send(of, "")
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.True(t, body.closed)
		return nil
	}))
	_, err = send(ctx, "")
	require.NoError(t, err)
	require.Zero(t, token, "without a lock there is no header")
}
