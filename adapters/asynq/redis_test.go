package asynqlock_test

import (
	"context"
	"testing"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"

	asynqlock "github.com/redislock/redislock/adapters/asynq"
)

func enqueueOnce(t *testing.T, tasks *redis.Client, n int) {
	t.Helper()
	for range n {
		_, err := asynq.NewClientFromRedisClient(tasks).Enqueue(asynq.NewTask("export", nil), asynq.MaxRetry(0))
		require.NoError(t, err)
	}
}

func (b *busy) await(t *testing.T, done int32) {
	t.Helper()
	require.Eventually(t, func() bool { return b.done.Load() == done }, time.Minute, 10*time.Millisecond)
}

func TestTaskWithoutRetriesWaitsOutAWrongPassword(t *testing.T) {
	log, tasks := adaptertest.DefaultTranscript(t), redistest.Start(t).Client(nil)
	client, accept := adaptertest.WrongPassword(t)
	var export busy
	enqueueOnce(t, tasks, 1)
	serveApart(t, tasks, adaptertest.Manager(t, client), 1, export.takes(0))
	log.Await(t, "WRONGPASS")
	accept()
	export.await(t, 1)
}

func TestLimitHoldsAcrossARestartOfRedis(t *testing.T) {
	t.Parallel()
	locks, tasks := adaptertest.Durable(t), redistest.Start(t).Client(nil)
	var export busy
	begun, restarted := make(chan bool, 3), make(chan bool)
	for range 2 {
		serveApart(t, tasks, adaptertest.Manager(t, locks.Client(nil)), 1, func(ctx context.Context, _ *asynq.Task) error {
			begun <- true
			<-restarted
			export.work(50 * time.Millisecond)
			return nil
		})
	}
	enqueueOnce(t, tasks, 2)
	<-begun
	locks.Kill()
	enqueueOnce(t, tasks, 1)
	locks.Run()
	close(restarted)
	export.await(t, 3)
	require.EqualValues(t, 1, export.most.Load())
}

func TestLimitHoldsOnEachTopology(t *testing.T) {
	adaptertest.OnEachTopology(t, func(t *testing.T, another adaptertest.Instances) {
		tasks := redistest.Start(t).Client(nil)
		var export busy
		begun, end := make(chan bool, 10), make(chan bool)
		defer close(end)
		first := make(chan bool, 1)
		first <- true
		for range 2 {
			serveApart(t, tasks, another(), 2, func(context.Context, *asynq.Task) error {
				select {
				case <-first: // keeps one place throughout
					begun <- true
					<-end
				default:
					export.work(20 * time.Millisecond)
				}
				return nil
			})
		}
		enqueueOnce(t, tasks, 1)
		<-begun
		enqueueOnce(t, tasks, 8)
		export.await(t, 8)
		require.EqualValues(t, 1, export.most.Load())
	})
}

// reporting returns a function that makes a scheduler, and a channel that is told when that has enqueued a task.
func reporting(tasks *redis.Client) (func() (asynqlock.Scheduler, error), <-chan bool) {
	enqueued := make(chan bool, 1)
	return func() (asynqlock.Scheduler, error) {
		scheduler := asynq.NewSchedulerFromRedisClient(tasks, &asynq.SchedulerOpts{LogLevel: asynq.FatalLevel, PostEnqueueFunc: func(_ *asynq.TaskInfo, err error) {
			if err == nil && len(enqueued) == 0 {
				enqueued <- true
			}
		}})
		_, err := scheduler.Register("@every 1s", asynq.NewTask("report", nil))
		return scheduler, err
	}, enqueued
}

func TestSchedulerLogsAWrongPasswordAndKeepsTrying(t *testing.T) {
	t.Parallel()
	client, accept := adaptertest.WrongPassword(t)
	var log adaptertest.Transcript
	newScheduler, enqueued := reporting(client)
	end := run(t, adaptertest.Manager(t, client, redislock.WithLogger(log.Logger())), newScheduler)
	log.Await(t, "WRONGPASS")
	accept()
	<-enqueued
	require.NoError(t, end())
}

func TestSchedulerResignsAtShutdownOnEachTopology(t *testing.T) {
	adaptertest.OnEachTopology(t, func(t *testing.T, another adaptertest.Instances) {
		tasks, leader := redistest.Start(t).Client(nil), another()
		newScheduler, enqueued := reporting(tasks)
		ended := make(chan error, 1)
		go func() { ended <- asynqlock.RunScheduler(t.Context(), leader, "scheduler", newScheduler) }()
		<-enqueued
		next, followed := reporting(tasks)
		run(t, another(), next)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, leader.Shutdown(ctx))
		require.ErrorIs(t, <-ended, redislock.ErrClosed)
		<-followed
	})
}
