package idempotency_test

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/adapters/idempotency"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// logAfter returns a log that calls before ahead of each write.
func logAfter(before func()) (io.Writer, *adaptertest.Transcript) {
	log := new(adaptertest.Transcript)
	return writerFunc(func(p []byte) (int, error) { before(); return log.Write(p) }), log
}

func giveUp(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func TestStalledLogHoldsUpNoResponseAndNoRelease(t *testing.T) {
	for record, c := range map[string]struct {
		handler http.HandlerFunc
		status  int
	}{
		emptyCaller:          {func(http.ResponseWriter, *http.Request) {}, 200},
		hiddenError:          {func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(201); w.WriteHeader(400) }, 201},
		"outcome is unknown": {giveUp, 500},
		"was not stored":     {func(w http.ResponseWriter, r *http.Request) { giveUp(w, r); w.WriteHeader(400) }, 400},
		"is too large": {func(w http.ResponseWriter, _ *http.Request) {
			w.(http.Flusher).Flush()
			w.Write(make([]byte, maxFlushed+1))
		}, 500},
	} {
		t.Run(record, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, began := redislocktest.New(t), time.Now()
				out, log := logAfter(func() { time.Sleep(time.Until(began.Add(time.Minute))) })
				config := ignoringFlush(locks, out)
				if record == emptyCaller {
					config.Caller = anybody
				}
				require.Equal(t, c.status, sendSecrets(t, behind(t, config, c.handler), "key", nil).Code)
				require.Less(t, time.Since(began), 1100*time.Millisecond)
				require.Zero(t, locks.Stats().Held)
				time.Sleep(time.Minute)
				require.Contains(t, log.String(), record)
			})
		})
	}
}

func TestStalledLogMakesNothingGrow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, began := redislocktest.New(t), time.Now()
		out, log := logAfter(func() { time.Sleep(time.Until(began.Add(time.Minute))) })
		config := ignoringFlush(locks, out)
		require.NoError(t, config.Redis.Close())
		h, goroutines := behind(t, config, nil), runtime.NumGoroutine()
		for range 1101 {
			require.Equal(t, http.StatusServiceUnavailable, send(h, "key", "tea").Code)
		}
		require.Less(t, time.Since(began), 100*time.Millisecond)
		require.Less(t, runtime.NumGoroutine(), goroutines+100)

		time.Sleep(time.Minute)
		require.Equal(t, 1001, strings.Count(log.String(), "status 503"))
		require.Contains(t, log.String(), "dropped=100\n")
		send(h, "key", "tea")
		require.Equal(t, 1002, strings.Count(log.String(), "status 503"), "the log works again")
	})
}

// A process may exit as soon as its last request has ended.
func TestHealthyLogHasItsRecordBeforeTheResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		out, log := logAfter(func() { time.Sleep(10 * time.Millisecond) })
		logger := slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{AddSource: true, Level: slog.LevelError}))
		config := idempotency.Config{Locks: locks.LockManager, Redis: locks.Client(), Caller: anybody, Logger: logger}
		sendSecrets(t, behind(t, config, http.HandlerFunc(giveUp)), "key", nil)
		require.Regexp(t, `exchange\.go.*outcome is unknown`, log.String())
		require.NotContains(t, log.String(), emptyCaller, "a record below the logger's level")
	})
}

// remoteLog imitates a log that takes 20 ms for a record, and accepts many at once.
type remoteLog struct{ slog.Handler }

func (l remoteLog) Handle(ctx context.Context, r slog.Record) error {
	time.Sleep(20 * time.Millisecond)
	return l.Handler.Handle(ctx, r)
}

func TestHealthyLogHasABurstOfRecordsBeforeTheResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(adaptertest.Transcript)
		config := ignoringFlush(redislocktest.New(t), log)
		config.Logger = slog.New(remoteLog{config.Logger.Handler()})
		require.NoError(t, config.Redis.Close())
		h := behind(t, config, nil)
		var requests sync.WaitGroup
		for range 40 {
			requests.Go(func() { send(h, "key", "tea") })
		}
		requests.Wait()
		require.Equal(t, 40, strings.Count(log.String(), "status 503"))
	})
}

func TestLoggerMayPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, _ := logAfter(func() { panic("a fault") })
		h := behind(t, ignoringFlush(redislocktest.New(t), out), http.HandlerFunc(giveUp))
		require.Contains(t, sendSecrets(t, h, "key", nil).Body.String(), "unknown")
	})
}
