package asynqlock_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hibiken/asynq"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/redislocktest"

	asynqlock "github.com/redislock/redislock/adapters/asynq"
)

// The second task gets its place too late to end within asynq's ShutdownTimeout of 8 s.
func TestWaitingTaskDoesNotBeginAfterItsServerHasStopped(t *testing.T) {
	for name, c := range map[string]struct {
		at  time.Duration
		end func(*asynq.Server)
	}{
		"as Run does it":               {2 * time.Second, func(s *asynq.Server) { s.Stop(); s.Shutdown() }},
		"Shutdown":                     {2 * time.Second, (*asynq.Server).Shutdown},
		"Shutdown just before a place": {7100 * time.Millisecond, (*asynq.Server).Shutdown},
		"Stop, and Shutdown later":     {2 * time.Second, func(s *asynq.Server) { s.Stop(); time.Sleep(10 * time.Second); s.Shutdown() }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				var begun atomic.Int32
				export := func(context.Context, *asynq.Task) error {
					begun.Add(1)
					time.Sleep(7200 * time.Millisecond)
					return nil
				}
				enqueue(t, locks, "export", 2)
				first := serve(t, locks, 1, export)
				time.Sleep(c.at)
				c.end(first)
				require.EqualValues(t, 1, begun.Load())
				serve(t, locks, 1, export)
				time.Sleep(30 * time.Second)
				require.EqualValues(t, 2, begun.Load(), "each task runs once")
			})
		})
	}
}

func TestWaitingTaskDoesNotHoldUpAShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		serve(t, redislocktest.New(t), 1, new(busy).takes(0)) // another server of the process goes on
		locks.Hold("export:0", time.Hour)
		enqueue(t, locks, "export", 1)
		server := serve(t, locks, 1, new(busy).takes(0))
		time.Sleep(time.Second)
		began := time.Now()
		server.Shutdown()
		require.Less(t, time.Since(began), 3*time.Second)
	})
}

func TestTaskWithoutRetriesDoesNotBeginDuringAShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		var begun atomic.Int32
		export := func(context.Context, *asynq.Task) error {
			begun.Add(1)
			time.Sleep(7200 * time.Millisecond)
			return nil
		}
		enqueue(t, locks, "export", 2, asynq.MaxRetry(0))
		first := serve(t, locks, 1, export)
		time.Sleep(2 * time.Second)
		first.Shutdown()
		require.EqualValues(t, 1, begun.Load())
		serve(t, locks, 1, export)
		time.Sleep(30 * time.Second)
		require.EqualValues(t, 2, begun.Load(), "each task runs once")
	})
}

// asynq archives a task without retries at its timeout, also during a shutdown.
func TestShutdownDoesNotUseUpTheTimeoutOfATaskWithoutRetries(t *testing.T) {
	for name, c := range map[string]struct{ timeout, shutdownTimeout, within time.Duration }{
		"a short timeout": {8 * time.Second, 0, 7 * time.Second},
		"a long shutdown": {time.Minute, time.Hour, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				enqueue(t, locks, "export", 3, asynq.MaxRetry(0), asynq.Timeout(c.timeout))
				limit, err := asynqlock.Limit(locks.LockManager, 1, byType)
				require.NoError(t, err)
				server := asynq.NewServerFromRedisClient(locks.Client(), asynq.Config{
					Concurrency: 3, LogLevel: asynq.FatalLevel, ShutdownTimeout: c.shutdownTimeout,
				})
				var export busy
				require.NoError(t, server.Start(limit(export.takes(2*time.Second))))
				time.Sleep(time.Second)
				began := time.Now()
				server.Shutdown()
				require.Zero(t, archived(t, locks))
				require.EqualValues(t, 3, export.done.Load())
				require.Less(t, time.Since(began), c.within)
			})
		})
	}
}
