package asynqlock_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hibiken/asynq"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"

	asynqlock "github.com/redislock/redislock/adapters/asynq"
)

func byType(task *asynq.Task) string { return task.Type() }

// serve starts a server of an instance, which is shut down with the test. It processes up to
// ten tasks at a time.
func serve(t *testing.T, locks *redislocktest.Manager, limit int, handler func(context.Context, *asynq.Task) error) *asynq.Server {
	t.Helper()
	middleware, err := asynqlock.Limit(locks.Another(), limit, byType)
	require.NoError(t, err)
	server := asynq.NewServerFromRedisClient(locks.Client(), asynq.Config{
		Concurrency:    10,
		LogLevel:       asynq.FatalLevel,
		IsFailure:      asynqlock.IsFailure,
		RetryDelayFunc: asynqlock.RetryDelay,
	})
	require.NoError(t, server.Start(middleware(asynq.HandlerFunc(handler))))
	t.Cleanup(server.Shutdown)
	return server
}

func enqueue(t *testing.T, locks *redislocktest.Manager, task string, n int, options ...asynq.Option) {
	t.Helper()
	client := asynq.NewClientFromRedisClient(locks.Client())
	for range n {
		_, err := client.Enqueue(asynq.NewTask(task, nil), options...)
		require.NoError(t, err)
	}
}

// archived returns how many tasks asynq has given up.
func archived(t *testing.T, locks *redislocktest.Manager) int {
	t.Helper()
	tasks, err := asynq.NewInspectorFromRedisClient(locks.Client()).ListArchivedTasks("default")
	require.NoError(t, err)
	return len(tasks)
}

// busy counts who is at work.
type busy struct{ now, most, done atomic.Int32 }

func (b *busy) work(d time.Duration) {
	now := b.now.Add(1)
	for most := b.most.Load(); now > most && !b.most.CompareAndSwap(most, now); most = b.most.Load() {
	}
	time.Sleep(d)
	b.now.Add(-1)
	b.done.Add(1)
}

// So it is with tasks that may be retried, and those that may not.
func TestLimitCapsConcurrentTasksPerKey(t *testing.T) {
	for name, retries := range map[string]int{"with retries": 1, "without retries": 0} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				var export, mail busy
				for range 3 {
					serve(t, locks, 2, func(_ context.Context, task *asynq.Task) error {
						if task.Type() == "export" {
							export.work(20 * time.Second) // longer than a lease
						} else {
							mail.work(time.Second)
						}
						return nil
					})
				}
				enqueue(t, locks, "export", 8, asynq.MaxRetry(retries))
				enqueue(t, locks, "mail", 2, asynq.MaxRetry(retries))
				time.Sleep(4 * time.Minute)
				require.EqualValues(t, 8, export.done.Load())
				require.EqualValues(t, 2, export.most.Load())
				require.EqualValues(t, 2, mail.done.Load())
				require.Zero(t, archived(t, locks))
			})
		})
	}
}

// The second task waits for the first one's place by the time that the first one asks for another.
func TestTaskThatPassesALimitTwiceDoesNotWaitForItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		limit, err := asynqlock.Limit(locks.LockManager, 1, byType)
		require.NoError(t, err)
		var refused atomic.Int32
		enqueue(t, locks, "export", 2, asynq.MaxRetry(0))
		server := asynq.NewServerFromRedisClient(locks.Client(), asynq.Config{Concurrency: 2, LogLevel: asynq.FatalLevel})
		require.NoError(t, server.Start(limit(asynq.HandlerFunc(func(ctx context.Context, task *asynq.Task) error {
			time.Sleep(time.Second)
			if err := limit(asynq.NotFoundHandler()).ProcessTask(ctx, task); errors.Is(err, redislock.ErrReentrant) {
				refused.Add(1)
			}
			return nil
		}))))
		defer server.Shutdown()
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 2, refused.Load())
	})
}

func TestFailedOrPanickingTaskReleasesItsPermit(t *testing.T) {
	for name, fail := range map[string]func() error{
		"fails":  func() error { return errors.New("broken") },
		"panics": func() error { panic("broken") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				var tries atomic.Int32
				serve(t, locks, 1, func(context.Context, *asynq.Task) error {
					tries.Add(1)
					return fail()
				})
				enqueue(t, locks, "export", 3, asynq.MaxRetry(0))
				time.Sleep(time.Minute)
				require.EqualValues(t, 3, tries.Load())
				require.Equal(t, 3, archived(t, locks))
			})
		})
	}
}

// Asynq leaves a handler alone that goes on after its time is up, and starts the task again.
func TestHandlerThatOutlivesItsTaskKeepsItsPermit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		var export busy
		serve(t, locks, 1, func(context.Context, *asynq.Task) error {
			export.work(2 * time.Minute)
			return nil
		})
		enqueue(t, locks, "export", 1, asynq.Timeout(10*time.Second), asynq.MaxRetry(2))
		time.Sleep(6 * time.Minute)
		require.EqualValues(t, 2, export.done.Load())
		require.EqualValues(t, 1, export.most.Load())
	})
}

// A server that is shut down puts tasks back that are not done in time.
func TestTaskOfAServerThatIsShutDownIsDoneByAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		var done atomic.Int32
		first := serve(t, locks, 1, func(ctx context.Context, _ *asynq.Task) error {
			time.Sleep(time.Minute)
			return nil
		})
		enqueue(t, locks, "export", 1)
		time.Sleep(10 * time.Second)
		first.Shutdown()
		serve(t, locks, 1, func(context.Context, *asynq.Task) error {
			done.Add(1)
			return nil
		})
		time.Sleep(30 * time.Second)
		require.Zero(t, done.Load(), "the first server's handler is still at work")
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, done.Load())
	})
}

func TestRequeuedTaskIsRetriedSoon(t *testing.T) {
	locks := redislocktest.New(t)
	middleware, err := asynqlock.Limit(locks.LockManager, 1, byType)
	require.NoError(t, err)
	handler := middleware(asynq.HandlerFunc(func(context.Context, *asynq.Task) error { return nil }))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err = handler.ProcessTask(ctx, asynq.NewTask("export", nil))
	require.ErrorIs(t, err, asynqlock.ErrPutBack)
	require.ErrorIs(t, err, context.Canceled)
	require.False(t, asynqlock.IsFailure(err))
	require.LessOrEqual(t, asynqlock.RetryDelay(20, err, nil), 3*time.Second)

	require.False(t, asynqlock.IsFailure(nil))
	broken := errors.New("broken")
	require.True(t, asynqlock.IsFailure(broken))
	require.Greater(t, asynqlock.RetryDelay(20, broken, nil), time.Hour)
	require.NoError(t, handler.ProcessTask(ctx, asynq.NewTask("", nil)), "no key, no limit")
}

func TestInvalidLimitsAreRejected(t *testing.T) {
	locks := redislocktest.New(t)
	_, err := asynqlock.Limit(locks.LockManager, 0, byType)
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	_, err = asynqlock.Limit(nil, 1, byType)
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
}

func TestRestartGuardMustCoverTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tooShort, _ := adaptertest.Guarded(t, 14*time.Second)
		_, err := asynqlock.Limit(tooShort(), 1, byType)
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.ErrorContains(t, err, "restart guard")
		enough, _ := adaptertest.Guarded(t, 15*time.Second)
		_, err = asynqlock.Limit(enough(), 1, byType)
		require.NoError(t, err)
	})
}
