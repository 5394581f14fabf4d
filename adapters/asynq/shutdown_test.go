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

// The second task would get its place too late to end within asynq's ShutdownTimeout of 8 s.
func TestWaitingTaskDoesNotBeginAfterTheManagersShutdown(t *testing.T) {
	for name, retries := range map[string]int{"with retries": 1, "without retries": 0} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				var begun atomic.Int32
				export := func(context.Context, *asynq.Task) error {
					begun.Add(1)
					time.Sleep(7200 * time.Millisecond)
					return nil
				}
				enqueue(t, locks, "export", 3, asynq.MaxRetry(retries))
				manager := locks.Another()
				first := serveApart(t, locks.Client(), manager, 1, export)
				time.Sleep(2 * time.Second)
				go manager.Shutdown(t.Context())
				first.Shutdown()
				require.EqualValues(t, 1, begun.Load())
				serve(t, locks, 1, export)
				time.Sleep(time.Minute)
				require.EqualValues(t, 3, begun.Load(), "each task runs once")
				require.Zero(t, archived(t, locks))
			})
		})
	}
}

// The task has its place of the outer limit, and waits for that of the inner one.
func TestTaskBetweenTwoLimitsBeginsOnlyWhileShutdownServesHolders(t *testing.T) {
	for name, c := range map[string]struct {
		deadline time.Duration
		begins   bool
	}{
		"no deadline":        {0, false},
		"in the first half":  {10 * time.Second, true},
		"in the second half": {3 * time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				manager := locks.Another()
				outer, err := asynqlock.Limit(manager, 1, func(*asynq.Task) string { return "customer" })
				require.NoError(t, err)
				inner, err := asynqlock.Limit(manager, 1, byType)
				require.NoError(t, err)
				place := locks.Hold("export:0", time.Minute)
				time.AfterFunc(3*time.Second, func() { _ = place.Unlock() })
				time.AfterFunc(time.Second, func() {
					grace := t.Context()
					if c.deadline > 0 {
						var cancel context.CancelFunc
						grace, cancel = context.WithTimeout(grace, c.deadline)
						defer cancel()
					}
					_ = manager.Shutdown(grace)
				})
				task, cancel := context.WithTimeout(t.Context(), 8*time.Second)
				defer cancel()
				var export busy
				err = outer(inner(export.takes(0))).ProcessTask(task, asynq.NewTask("export", nil))
				require.Equal(t, c.begins, export.done.Load() == 1)
				require.Equal(t, c.begins, err == nil, err)
				require.False(t, asynqlock.IsFailure(err), err)
			})
		})
	}
}

// A delay could get a task cut off by the shutdown, or archived at its own timeout.
func TestShutdownDoesNotDelayWaitingTasks(t *testing.T) {
	for name, c := range map[string]struct {
		retries                  int
		timeout, shutdownTimeout time.Duration
	}{
		"a short timeout":   {0, 8 * time.Second, 0},
		"a longer shutdown": {0, time.Hour, 12 * time.Second},
		"a long shutdown":   {0, time.Minute, time.Hour},
		"with retries":      {1, time.Hour, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				enqueue(t, locks, "export", 3, asynq.MaxRetry(c.retries), asynq.Timeout(c.timeout))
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
				require.Less(t, time.Since(began), 7*time.Second)
			})
		})
	}
}
