package asynqlock_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/redislocktest"

	asynqlock "github.com/redislock/redislock/adapters/asynq"
)

// serveApart is serve for an instance whose tasks and locks may be in different places.
func serveApart(t *testing.T, tasks *redis.Client, locks *redislock.LockManager, limit int, handler asynq.HandlerFunc) *asynq.Server {
	t.Helper()
	middleware, err := asynqlock.Limit(locks, limit, byType)
	require.NoError(t, err)
	server := asynq.NewServerFromRedisClient(tasks, asynq.Config{
		Concurrency: 10, LogLevel: asynq.FatalLevel, IsFailure: asynqlock.IsFailure, RetryDelayFunc: asynqlock.RetryDelay,
		TaskCheckInterval: 200 * time.Millisecond,
	})
	require.NoError(t, server.Start(middleware(handler)))
	t.Cleanup(server.Shutdown)
	return server
}

func (b *busy) takes(d time.Duration) asynq.HandlerFunc {
	return func(context.Context, *asynq.Task) error {
		b.work(d)
		return nil
	}
}

func TestLimitLogsWhyItCouldNotAcquireAPermit(t *testing.T) {
	requireLogged := func(t *testing.T, locks *redislock.LockManager, cause string) {
		log := adaptertest.DefaultTranscript(t)
		limit, err := asynqlock.Limit(locks, 1, byType)
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		failed := make(chan error, 1)
		go func() { failed <- limit(asynq.NotFoundHandler()).ProcessTask(ctx, asynq.NewTask("export", nil)) }()
		log.Await(t, cause)
		cancel()
		require.ErrorIs(t, <-failed, asynqlock.ErrPutBack)
	}
	synctest.Test(t, func(t *testing.T) { requireLogged(t, adaptertest.SplitQuorum(t, "export:0"), "vote") })

	locks := adaptertest.Manager(t, redistest.Start(t).Client(nil), redislock.WithReplicas(1, time.Millisecond))
	requireLogged(t, locks, "trylock")
}

func TestWaitingTasksGetPermitsInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		begun := make(chan byte, 10)
		serve(t, locks, 2, func(_ context.Context, task *asynq.Task) error {
			n := task.Payload()[0]
			begun <- n
			time.Sleep(map[byte]time.Duration{0: 3 * time.Minute, 1: 30 * time.Second}[n])
			return nil
		})
		client := asynq.NewClientFromRedisClient(locks.Client())
		for n := range byte(9) {
			_, err := client.Enqueue(asynq.NewTask("export", []byte{n}), asynq.MaxRetry(0))
			require.NoError(t, err)
			time.Sleep(2 * time.Second)
		}
		info, err := locks.Inspect(t.Context(), "export:permits")
		require.NoError(t, err)
		require.Equal(t, 1, info.QueueLen, "the others wait in their process")
		time.Sleep(30 * time.Second)
		require.Len(t, begun, 9)
		for n := range byte(9) {
			require.Equal(t, n, <-begun)
		}
		time.Sleep(3 * time.Minute)
	})
}

// Each waiter that a vanished machine leaves in Redis can cost a lease.
func TestServerHasOneWaiterInRedisForEachKey(t *testing.T) {
	for _, taken := range []string{"export:permits", "export:0"} { // tasks without a permit wait for places, as in a quorum
		for _, retries := range []int{0, 1} {
			t.Run(fmt.Sprint(taken, ", ", retries, " retries"), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					locks := redislocktest.New(t)
					limit := map[string]int64{"export:permits": 1, "export:0": 2}[taken] // the server's is 1
					permit, err := locks.Semaphore("export:permits", limit).Acquire(t.Context(), 1, time.Hour)
					require.NoError(t, err)
					place := locks.Hold("export:0", time.Hour)
					var export busy
					enqueue(t, locks, "export", 6, asynq.MaxRetry(retries))
					serve(t, locks, 1, export.takes(0))
					time.Sleep(time.Second)
					info, err := locks.Inspect(t.Context(), taken)
					require.NoError(t, err)
					require.Equal(t, 1, info.QueueLen)

					require.NoError(t, place.Unlock())
					require.NoError(t, permit.Unlock())
					time.Sleep(time.Second)
					require.EqualValues(t, 6, export.done.Load(), "all were waiting")
				})
			})
		}
	}
}

// The test imitates servers of the release 8db097d, which take a place and no permit.
func TestOldAndNewReleasesShareOneLimit(t *testing.T) {
	for _, retries := range []int{0, 1} {
		t.Run(fmt.Sprint(retries, " retries"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				locks.Hold("export:0", time.Hour)
				locks.Hold("export:2", time.Hour)
				brief := locks.Hold("export:1", time.Hour)
				var export busy
				serve(t, locks, 3, func(ctx context.Context, _ *asynq.Task) error {
					if _, err := locks.TryLock(context.Background(), "export:1", time.Second); err == nil {
						t.Error("a server of the earlier release has found a fourth place")
					}
					export.work(time.Second)
					return nil
				})
				enqueue(t, locks, "export", 6, asynq.MaxRetry(retries))
				time.Sleep(20 * time.Second)
				require.Zero(t, export.most.Load())
				require.NoError(t, brief.Unlock())
				time.Sleep(90 * time.Second)
				require.EqualValues(t, 6, export.done.Load())
				require.EqualValues(t, 1, export.most.Load())
			})
		})
	}
}

func TestLimitCanChangeInARollOut(t *testing.T) {
	for _, retries := range []int{0, 1} {
		t.Run(fmt.Sprint(retries, " retries"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				var export busy
				before := serveApart(t, locks.Client(), locks.Another(), 1, export.takes(time.Minute))
				enqueue(t, locks, "export", 1)
				time.Sleep(time.Second)
				before.Stop()
				serve(t, locks, 3, export.takes(time.Second))
				enqueue(t, locks, "export", 4, asynq.MaxRetry(retries))
				time.Sleep(40 * time.Second)
				require.EqualValues(t, 4, export.done.Load())
				require.LessOrEqual(t, export.most.Load(), int32(3))
				time.Sleep(time.Minute)
			})
		})
	}
}

func TestHandlerMayLockItsOwnKey(t *testing.T) {
	locks := redislocktest.New(t)
	middleware, err := asynqlock.Limit(locks.LockManager, 2, byType)
	require.NoError(t, err)
	require.NoError(t, middleware(asynq.HandlerFunc(func(ctx context.Context, _ *asynq.Task) error {
		require.Positive(t, redislock.FromContext(ctx).Token())
		return locks.Do(ctx, "export", time.Minute, func(context.Context) error { return nil })
	})).ProcessTask(t.Context(), asynq.NewTask("export", nil)))
}

func TestNoTaskIsArchivedDuringALockOutage(t *testing.T) {
	for name, begin := range map[string]func(*redislocktest.Manager){
		"down at the start":  (*redislocktest.Manager).Down,
		"hangs at the start": func(m *redislocktest.Manager) { m.Slow(time.Hour) },
		"down in mid-work":   func(m *redislocktest.Manager) { time.AfterFunc(2*time.Second, m.Down) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				adaptertest.DefaultTranscript(t)
				tasks, locks := redislocktest.New(t), redislocktest.New(t)
				var export busy
				begin(locks)
				serveApart(t, tasks.Client(), locks.LockManager, 1, export.takes(3*time.Second))
				enqueue(t, tasks, "export", 2, asynq.MaxRetry(0))
				enqueue(t, tasks, "export", 2, asynq.MaxRetry(1))
				time.Sleep(time.Minute)
				locks.Up()
				locks.Slow(0)
				time.Sleep(time.Minute)
				require.EqualValues(t, 4, export.done.Load())
				require.EqualValues(t, 1, export.most.Load())
				require.Zero(t, archived(t, tasks))
			})
		})
	}
}

func TestTaskWithoutRetriesOutlivesTheShutdownOfItsInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		var export busy
		manager := locks.Another()
		first := serveApart(t, locks.Client(), manager, 1, export.takes(10*time.Second))
		enqueue(t, locks, "export", 3, asynq.MaxRetry(0))
		time.Sleep(2 * time.Second)
		require.NoError(t, manager.Shutdown(t.Context()))
		require.EqualValues(t, 1, export.done.Load(), "Shutdown waits for the running task")
		first.Shutdown()
		serve(t, locks, 1, export.takes(0))
		time.Sleep(10 * time.Second)
		require.EqualValues(t, 3, export.done.Load())
		require.Zero(t, archived(t, locks))
	})
}

func TestTaskWhoseKeyIsRefusedFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		var runs atomic.Int32
		serve(t, locks, 1, func(context.Context, *asynq.Task) error { runs.Add(1); return nil })
		enqueue(t, locks, "redislock:export", 1, asynq.MaxRetry(0))
		enqueue(t, locks, "redislock:export", 1, asynq.MaxRetry(1))
		time.Sleep(2 * time.Minute)
		require.Equal(t, 2, archived(t, locks))
		require.Zero(t, runs.Load())
	})
}

// asynq counts a task as failed when its timeout passes, whatever the handler has done or is going to return.
func TestSilentRedisDoesNotUseUpTheTimeoutOfATask(t *testing.T) {
	for name, silentFrom := range map[string]time.Duration{"before the work": 0, "during the work": time.Second} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				adaptertest.DefaultTranscript(t)
				tasks, locks := redislocktest.New(t), redislocktest.New(t)
				var export busy
				time.AfterFunc(silentFrom, func() { locks.Slow(time.Hour) })
				synctest.Wait()
				enqueue(t, tasks, "export", 1, asynq.Timeout(4*time.Second))
				serveApart(t, tasks.Client(), locks.LockManager, 1, export.takes(3500*time.Millisecond))
				time.Sleep(time.Minute)
				locks.Slow(0)
				time.Sleep(2 * time.Minute)
				require.EqualValues(t, 1, export.done.Load())
				queue, err := asynq.NewInspectorFromRedisClient(tasks.Client()).History("default", 1)
				require.NoError(t, err)
				require.Zero(t, queue[0].Failed)
			})
		})
	}
}

func TestSilentRedisDoesNotMakeAShutdownRequeueAFinishedTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		adaptertest.DefaultTranscript(t)
		tasks, locks := redislocktest.New(t), redislocktest.New(t)
		var export busy
		enqueue(t, tasks, "export", 1)
		first := serveApart(t, tasks.Client(), locks.LockManager, 1, export.takes(3*time.Second))
		time.Sleep(time.Second)
		locks.Slow(time.Hour)
		first.Shutdown()
		locks.Slow(0)
		serveApart(t, tasks.Client(), locks.Another(), 1, export.takes(0))
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, export.done.Load())
	})
}

func TestStalledLogHoldsUpNoTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blocked := adaptertest.StallDefaultLog(t, "asynqlock:")
		tasks, locks := redislocktest.New(t), redislocktest.New(t)
		var export busy
		locks.Down()
		serveApart(t, tasks.Client(), locks.LockManager, 1, export.takes(0))
		enqueue(t, tasks, "export", 3, asynq.MaxRetry(0))
		time.Sleep(30 * time.Second)
		locks.Up()
		time.Sleep(30 * time.Second)
		require.EqualValues(t, 3, export.done.Load())
		require.EqualValues(t, 1, blocked.Load())
	})
}

func TestPanicOfTheLoggerDoesNotEndTheProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		panics := adaptertest.PanicInDefaultLog(t, "asynqlock:")
		tasks, locks := redislocktest.New(t), redislocktest.New(t)
		var export busy
		locks.Down()
		serveApart(t, tasks.Client(), locks.LockManager, 1, export.takes(0))
		enqueue(t, tasks, "export", 1, asynq.MaxRetry(0))
		time.Sleep(30 * time.Second)
		locks.Up()
		time.Sleep(30 * time.Second)
		require.EqualValues(t, 1, export.done.Load())
		require.Greater(t, panics.Load(), int32(1), "later warnings still reach the logger")
	})
}
