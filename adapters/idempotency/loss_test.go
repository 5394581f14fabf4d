package idempotency_test

import (
	"context"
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

func TestOnlyASuccessIsStoredAfterTheLossOfTheLock(t *testing.T) {
	for name, c := range map[string]struct {
		statuses []int
		body     string
		runs     int
		logged   string
	}{
		"a success":                {statuses: []int{201}, runs: 1, logged: storedUnlocked},
		"a redirect":               {statuses: []int{303}, runs: 1, logged: storedUnlocked},
		"a body":                   {body: "done", runs: 1, logged: storedUnlocked},
		"an empty 200":             {statuses: []int{200}, runs: 1, logged: emptySuccess},
		"an error":                 {statuses: []int{400}, runs: 2, logged: "was not stored"},
		"an error after a success": {statuses: []int{200, 500}, runs: 2, logged: "was not stored"},
		"a call to send it again":  {statuses: []int{307}, runs: 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, log := redislocktest.New(t), new(adaptertest.Transcript)
				config := idempotency.Config{Locks: locks.LockManager, Redis: locks.Client(), Caller: nobody, Logger: log.Logger()}
				var runs int
				h := behind(t, config, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					runs++
					locks.Lose(lockKey(t, locks))
					<-r.Context().Done()
					for _, status := range c.statuses {
						w.WriteHeader(status)
					}
					io.WriteString(w, c.body)
				}))
				first, retry := send(h, "key", "tea"), send(h, "key", "tea")
				require.Equal(t, c.runs, runs)
				require.Equal(t, first.Code, retry.Code)
				require.Equal(t, c.body, retry.Body.String())
				require.Contains(t, log.String(), c.logged)
			})
		})
	}
}

const storedUnlocked = "a handler has succeeded without its lock"

func TestSuccessIsStoredAfterAnOutageThatOutlastsTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := &shop{status: http.StatusCreated, work: func(ctx context.Context, order int32) {
			if order == 1 {
				locks.Down()
				<-ctx.Done()
			}
		}}
		h := behind(t, forCaller(locks, "ann"), s)
		requireOrder(t, send(h, "key", "tea"), 1, "tea")
		time.Sleep(10 * time.Second)
		locks.Up()
		time.Sleep(10 * time.Second)
		requireOrder(t, send(h, "key", "tea"), 1, "tea")
	})
}

// The first run loses its lock after a second, and takes ten. The retry begins in between.
func TestFirstStoredResponseStays(t *testing.T) {
	for winner, retryTakes := range map[int]time.Duration{1: 20 * time.Second, 2: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			locks := redislocktest.New(t)
			h := behind(t, forCaller(locks, "ann"), &shop{status: http.StatusCreated, work: func(_ context.Context, order int32) {
				time.Sleep(map[int32]time.Duration{1: 10 * time.Second, 2: retryTakes}[order])
			}})
			first := make(chan *httptest.ResponseRecorder, 1)
			go func() { first <- send(h, "key", "tea") }()
			time.Sleep(time.Second)
			locks.Lose(lockKey(t, locks))
			requireOrder(t, send(h, `"key"`, "tea"), 2, "tea")
			requireOrder(t, <-first, 1, "tea")
			for _, key := range []string{`key`, `"key"`} {
				requireOrder(t, send(h, key, "tea"), winner, "tea")
			}
		})
	}
}

func TestHandlerThatUnlocksByItselfIsStoredIfItWritesASuccess(t *testing.T) {
	for status, wantRuns := range map[int]int{0: 2, http.StatusCreated: 1} {
		var runs int
		h := behind(t, forCaller(redislocktest.New(t), "ann"), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			runs++
			require.NoError(t, redislock.FromContext(r.Context()).Unlock())
			if status != 0 {
				w.WriteHeader(status)
			}
		}))
		for range 2 {
			send(h, "key", "tea")
		}
		require.Equal(t, wantRuns, runs, status)
	}
}

// Another request may have the key by now, so the client is asked to come again.
func TestHandlerDoesNotBeginWithALostLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, answers, log := redislocktest.New(t), redislocktest.New(t), new(adaptertest.Transcript)
		s := &shop{status: http.StatusCreated}
		h := behind(t, idempotency.Config{Locks: locks.LockManager, Redis: answers.Client(), Caller: nobody, Logger: log.Logger()}, s)
		key := "idempotency:lock:" + releasedName("key")
		held, refused := locks.Hold(key, time.Hour), make(chan *httptest.ResponseRecorder, 1)
		go func() { refused <- send(h, "key", "tea") }()
		synctest.Wait() // it waits for the lock

		answers.Slow(time.Hour)
		require.NoError(t, held.Unlock())
		synctest.Wait() // it has the lock, and looks for a response
		locks.Lose(key)
		time.Sleep(2500 * time.Millisecond)
		answers.Slow(0)

		answer := <-refused
		requireProblem(t, answer, http.StatusServiceUnavailable, "")
		require.Equal(t, "1", answer.Header().Get("Retry-After"))
		require.Contains(t, log.String(), "lock lost")
		requireOrder(t, send(h, "key", "tea"), 1, "tea")
	})
}
