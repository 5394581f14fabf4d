package idempotency_test

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/adapters/idempotency"
	"github.com/redislock/redislock/redislocktest"
)

var spellings = []string{`b`, `"b"`, `"b";v=1`}

func TestEquivalentKeyEncodingsMatch(t *testing.T) {
	for _, first := range spellings {
		t.Run(first, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				s := &shop{status: http.StatusCreated, work: takes(10 * time.Second)}
				answers := make(chan *httptest.ResponseRecorder)
				for _, key := range append([]string{first}, spellings...) {
					h := instance(t, s, locks)
					go func() { answers <- send(h, key, "tea") }()
					time.Sleep(time.Second)
				}
				for range 1 + len(spellings) {
					requireOrder(t, <-answers, 1, "tea")
				}
				requireOrder(t, send(instance(t, s, locks), `"b";v=2`, "tea"), 1, "tea")
			})
		})
	}
}

func TestKeyEscapesAreParsed(t *testing.T) {
	h := instance(t, &shop{status: http.StatusCreated}, redislocktest.New(t))
	requireOrder(t, send(h, `"b"`, "tea"), 1, "tea")
	requireOrder(t, send(h, `"\"b\""`, "tea"), 2, "tea") // its text has quotes
	requireOrder(t, send(h, `"a\\\"b"`, "tea"), 3, "tea")
	requireOrder(t, send(h, `a\"b`, "tea"), 3, "tea")
}

func requireProblem(t *testing.T, answer *httptest.ResponseRecorder, status int, docs string) (detail string) {
	t.Helper()
	require.Equal(t, status, answer.Code)
	require.Equal(t, "application/problem+json", answer.Header().Get("Content-Type"))
	require.Contains(t, answer.Header().Get("Link"), docs+`>; rel="describedby"`)
	var problem struct {
		Type, Title, Detail string
		Status              int
	}
	require.NoError(t, json.Unmarshal(answer.Body.Bytes(), &problem))
	require.Contains(t, problem.Type, docs)
	require.NotEmpty(t, problem.Title)
	require.Equal(t, status, problem.Status)
	return problem.Detail
}

func TestMalformedKeyIsRefused(t *testing.T) {
	s := &shop{status: http.StatusCreated}
	h := instance(t, s, redislocktest.New(t))
	for cause, values := range map[string][][]string{
		"empty":         {{`""`}, {`"";v=1`}},
		"quote is miss": {{`"`}, {`"b`}, {`"b\"`}},
		"backslash":     {{`"b\x"`}, {`"b\`}},
		"text follows":  {{`"a", "b"`}, {`"a"b`}},
		"more than one": {{`"a"`, `"b"`}},
	} {
		for _, lines := range values {
			r, answer := httptest.NewRequest(http.MethodPost, "/orders", nil), httptest.NewRecorder()
			r.Header["Idempotency-Key"] = lines
			h.ServeHTTP(answer, r)
			require.Contains(t, requireProblem(t, answer, http.StatusBadRequest, "idempotency-key-header/"), cause, lines)
		}
	}
	require.Zero(t, s.orders.Load())
}

func TestKeyCanBeRequired(t *testing.T) {
	const docs = "https://shop.example/docs/retries"
	locks := redislocktest.New(t)
	c := idempotency.Config{Locks: locks.LockManager, Redis: locks.Client(), Caller: nobody, Required: true, Docs: docs}
	h := behind(t, c, &shop{status: http.StatusCreated})
	requireProblem(t, send(h, "", "tea"), http.StatusBadRequest, docs)
	requireOrder(t, send(h, "key", "tea"), 1, "tea")
	requireProblem(t, send(h, "key", "milk"), http.StatusUnprocessableEntity, docs)
	answer := httptest.NewRecorder()
	h.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/orders", nil))
	requireOrder(t, answer, 2, "")

	for _, c.Docs = range []string{"https://shop.example/\r\nX: y", "https://shop.example/>; rel=next"} {
		_, err := idempotency.New(c)
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	}
}

// releasedName is the digest under which the release 8db097d stores a response. It takes the key as it is sent.
func releasedName(key string) string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "0:%d:%s", len(key), key)))
}

// releasedAnswer is what that release stores for an order of tea.
var releasedAnswer = fmt.Sprintf(`{"Request":"%x","Status":201,"Head":{"Location":["/orders/7"],"Vary":["Accept"]},"Body":"b3JkZXIgNzogdGVh"}`,
	sha256.Sum256([]byte("4:POST7:/orders3:tea")))

func TestResponseStoredByTheOldReleaseIsReplayed(t *testing.T) {
	for _, test := range [][2]string{{`b`, `b`}, {`"b"`, `"b"`}, {`"b"`, `b`}, {`b`, `"b"`}, {`"b";v=1`, `"b";v=1`}, {`"b`, `"b`}, {`""`, `""`}} {
		locks := redislocktest.New(t)
		require.NoError(t, locks.Client().Set(t.Context(), "idempotency:answer:"+releasedName(test[0]), releasedAnswer, 0).Err())
		answer := send(outer(instance(t, &shop{status: http.StatusCreated}, locks)), test[1], "tea")
		requireOrder(t, answer, 7, "tea")
		require.Equal(t, []string{"Origin", "Accept"}, answer.Header().Values("Vary"))
	}
}

func TestEverySpellingHasTheSameLockAndOneStoredResponse(t *testing.T) {
	for _, key := range spellings {
		t.Run(key, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				s := &shop{status: http.StatusCreated, work: func(context.Context, int32) {
					require.Equal(t, "idempotency:lock:"+releasedName("b"), lockKey(t, locks))
				}}
				requireOrder(t, send(instance(t, s, locks), key, "tea"), 1, "tea")
				require.Equal(t, []string{fmt.Sprintf("idempotency:answer:%x", sha256.Sum256([]byte("0:1:b0:")))},
					locks.Client().Keys(t.Context(), "idempotency:answer:*").Val())
			})
		})
	}
}

func TestRetryNeedsNoLockWhateverTheSpelling(t *testing.T) {
	locks := redislocktest.New(t)
	h := behind(t, idempotency.Config{Locks: locks.LockManager, Redis: locks.Client(), Caller: nobody}, &shop{status: http.StatusCreated})
	requireOrder(t, send(h, `"b"`, "tea"), 1, "tea")
	require.NoError(t, locks.Close())
	for _, key := range spellings {
		requireOrder(t, send(h, key, "tea"), 1, "tea")
	}
}
