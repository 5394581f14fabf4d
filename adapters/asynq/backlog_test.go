package asynqlock_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hibiken/asynq"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/redislocktest"

	asynqlock "github.com/redislock/redislock/adapters/asynq"
)

// One customer has a backlog, and another's task is behind it.
func TestBacklogKeepsItsPlacesBusyAndLetsOthersPass(t *testing.T) {
	for _, c := range []struct {
		takes        time.Duration
		tasks, limit int
		othersWithin time.Duration
	}{
		{50 * time.Millisecond, 60, 2, 2 * time.Second},
		{250 * time.Millisecond, 100, 1, 10 * time.Second},
		{3 * time.Second, 30, 2, 3 * time.Second},
	} {
		t.Run(fmt.Sprint(c.tasks, " of ", c.takes), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				enqueue(t, locks, "export", c.tasks)
				enqueue(t, locks, "mail", 1)
				var export busy
				begin, mailed := time.Now(), make(chan time.Duration, 1)
				for range 2 {
					serve(t, locks, c.limit, func(_ context.Context, task *asynq.Task) error {
						if task.Type() == "mail" {
							mailed <- time.Since(begin)
						} else {
							export.work(c.takes)
						}
						return nil
					})
				}
				shortest := c.takes * time.Duration(c.tasks/c.limit)
				time.Sleep(shortest * 10 / 8)
				require.EqualValues(t, c.tasks, export.done.Load(), "at 0.8 of what the limit allows")
				require.EqualValues(t, c.limit, export.most.Load())
				require.Less(t, <-mailed, c.othersWithin)
			})
		})
	}
}

func TestBacklogsOfSeveralKeysAreServedSideBySide(t *testing.T) {
	for name, retries := range map[string]int{"with retries": 1, "without retries": 0} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const tasks, takes = 20, 250 * time.Millisecond
				locks := redislocktest.New(t)
				customers := map[string]*busy{"ann": {}, "bob": {}, "eve": {}}
				for range tasks {
					for customer := range customers {
						enqueue(t, locks, customer, 1, asynq.MaxRetry(retries))
					}
				}
				for range 2 {
					serve(t, locks, 1, func(_ context.Context, task *asynq.Task) error {
						customers[task.Type()].work(takes)
						return nil
					})
				}
				time.Sleep(tasks * takes * 10 / 8)
				for customer, b := range customers {
					require.EqualValues(t, tasks, b.done.Load(), customer)
					require.EqualValues(t, 1, b.most.Load(), customer)
				}
			})
		})
	}
}

func TestWaitingLeavesATaskTheTimeForItsWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		var export busy
		enqueue(t, locks, "export", 3, asynq.Timeout(4*time.Second))
		serve(t, locks, 1, export.takes(2500*time.Millisecond))
		time.Sleep(20 * time.Second)
		days, err := asynq.NewInspectorFromRedisClient(locks.Client()).History("default", 1)
		require.NoError(t, err)
		require.Zero(t, days[0].Failed)
		require.EqualValues(t, 3, export.done.Load())
	})
}

// A worker that is busy with such a task has not found the queue empty, so the backlog gets no new turn.
func TestTasksWithoutAKeyWaitForOnlyOneTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locks.Hold("export:0", time.Hour)
		for range 3 {
			enqueue(t, locks, "export", 1)
			enqueue(t, locks, "mail", 1)
		}
		limit, err := asynqlock.Limit(locks.LockManager, 1, func(task *asynq.Task) string {
			return map[string]string{"export": "export"}[task.Type()]
		})
		require.NoError(t, err)
		server := asynq.NewServerFromRedisClient(locks.Client(), asynq.Config{
			Concurrency: 1, LogLevel: asynq.FatalLevel, IsFailure: asynqlock.IsFailure, RetryDelayFunc: asynqlock.RetryDelay,
		})
		var mail busy
		require.NoError(t, server.Start(limit(mail.takes(time.Second))))
		defer server.Shutdown()
		time.Sleep(13 * time.Second)
		require.EqualValues(t, 3, mail.done.Load())
	})
}

func TestBacklogLeavesTheWorkersToOtherQueues(t *testing.T) {
	for name, strict := range map[string]bool{"strict": true, "weighted": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				enqueue(t, locks, "export", 40, asynq.Queue("exports"))
				enqueue(t, locks, "mail", 100, asynq.Queue("mails"))
				limit, err := asynqlock.Limit(locks.LockManager, 1, func(task *asynq.Task) string {
					return map[string]string{"export": "export"}[task.Type()]
				})
				require.NoError(t, err)
				server := asynq.NewServerFromRedisClient(locks.Client(), asynq.Config{
					Concurrency: 4, Queues: map[string]int{"exports": 6, "mails": 3}, StrictPriority: strict,
					LogLevel: asynq.FatalLevel, IsFailure: asynqlock.IsFailure, RetryDelayFunc: asynqlock.RetryDelay,
				})
				var export, mail busy
				mux := asynq.NewServeMux()
				mux.Use(limit)
				mux.Handle("export", export.takes(time.Second))
				mux.Handle("mail", mail.takes(time.Second))
				require.NoError(t, server.Start(mux))
				defer server.Shutdown()

				time.Sleep(42 * time.Second) // one turn with its last waiters, and the mails with a few exports beside them
				require.EqualValues(t, 100, mail.done.Load())
				time.Sleep(45 * time.Second)
				require.EqualValues(t, 40, export.done.Load(), "turns go on once the workers have time")
			})
		})
	}
}

// The backlog's tasks return before all of them are put back, and no server has seen a task of the lower queue yet.
func TestBacklogThatIsSlowToPutBackLetsALowerQueuePass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locks.Hold("export:0", time.Hour)
		enqueue(t, locks, "export", 10, asynq.Queue("exports"))
		enqueue(t, locks, "mail", 1, asynq.Queue("mails"))
		limit, err := asynqlock.Limit(locks.LockManager, 1, byType)
		require.NoError(t, err)
		server := asynq.NewServerFromRedisClient(locks.Client(), asynq.Config{
			Concurrency: 1, Queues: map[string]int{"exports": 2, "mails": 1}, StrictPriority: true,
			LogLevel: asynq.FatalLevel, IsFailure: asynqlock.IsFailure, RetryDelayFunc: asynqlock.RetryDelay,
			ErrorHandler: asynq.ErrorHandlerFunc(func(context.Context, *asynq.Task, error) { time.Sleep(300 * time.Millisecond) }),
		})
		var mail busy
		require.NoError(t, server.Start(limit(mail.takes(0))))
		defer server.Shutdown()
		time.Sleep(17 * time.Second)
		require.EqualValues(t, 1, mail.done.Load())
	})
}
