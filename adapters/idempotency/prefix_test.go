package idempotency_test

import (
	"crypto/sha256"
	"fmt"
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

// withPrefix returns a service of its own on the Redis of locks, whose orders are numbered from first.
func withPrefix(t *testing.T, locks *redislocktest.Manager, prefix string, first int32) http.Handler {
	t.Helper()
	s := &shop{status: http.StatusCreated}
	s.orders.Store(first - 1)
	manager := adaptertest.Manager(t, locks.Client(), redislock.WithPrefix(prefix))
	once, err := idempotency.New(idempotency.Config{Locks: manager, Redis: locks.Client(), Caller: nobody})
	require.NoError(t, err)
	return once(s)
}

func TestServicesWithDifferentPrefixesShareNoResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		staging, production, plain := withPrefix(t, locks, "staging:", 10), withPrefix(t, locks, "production:", 20), withPrefix(t, locks, "", 30)
		requireOrder(t, send(staging, "a", "tea"), 10, "tea")
		time.Sleep(time.Hour)
		for _, key := range []string{`a`, `"a"`} {
			requireOrder(t, send(production, key, "tea"), 20, "tea")
			requireOrder(t, send(plain, key, "coffee"), 30, "coffee")
			requireOrder(t, send(staging, key, "tea"), 10, "tea")
		}
		time.Sleep(23*time.Hour + time.Minute) // the first response has expired
		requireOrder(t, send(production, "a", "tea"), 20, "tea")
		requireOrder(t, send(staging, "a", "tea"), 11, "tea")
	})
}

func TestResponseUnderASharedNameIsReplayedOnlyByItsService(t *testing.T) {
	locks := redislocktest.New(t)
	service, other, client := withPrefix(t, locks, "shop:", 1), withPrefix(t, locks, "other:", 20), locks.Client()
	require.NoError(t, client.Set(t.Context(), "idempotency:answer:"+releasedName("for all"), releasedAnswer, 0).Err())
	requireOrder(t, send(service, "for all", "tea"), 7, "tea")

	marked := fmt.Sprintf(`{"Service":"%x",%s`, sha256.Sum256([]byte("5:shop:")), releasedAnswer[1:]) // as 4050c60f stores it
	require.NoError(t, client.Set(t.Context(), "idempotency:answer:"+releasedName("key"), marked, 0).Err())
	for range 2 {
		requireOrder(t, send(other, "key", "tea"), 20, "tea")
		requireOrder(t, send(service, "key", "tea"), 7, "tea")
	}
}

func TestHandlerCanMoveTheDeadlinesOfItsConnection(t *testing.T) {
	locks := redislocktest.New(t)
	config := idempotency.Config{Locks: locks.LockManager, Redis: locks.Client(), Caller: nobody}
	server := httptest.NewServer(behind(t, config, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		conn, later := http.NewResponseController(w), time.Now().Add(time.Hour)
		if conn.SetReadDeadline(later) == nil && conn.SetWriteDeadline(later) == nil {
			w.WriteHeader(http.StatusNoContent)
		}
	})))
	defer server.Close()
	request, err := http.NewRequest(http.MethodPost, server.URL, nil)
	require.NoError(t, err)
	request.Header.Set("Idempotency-Key", "a")
	response, err := server.Client().Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	require.Equal(t, http.StatusNoContent, response.StatusCode)
}

func TestSplitVoteIsNotReportedAsAConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := adaptertest.SplitQuorum(t, "idempotency:lock:"+releasedName("a"))
		once, err := idempotency.New(idempotency.Config{Locks: locks, Redis: redislocktest.New(t).Client(), Caller: nobody})
		require.NoError(t, err)
		require.Equal(t, http.StatusServiceUnavailable, send(once(new(shop)), "a", "tea").Code)
	})
}
