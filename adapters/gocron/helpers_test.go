package gocronlock_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/jonboulle/clockwork"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"

	gocronlock "github.com/redislock/redislock/adapters/gocron"
)

var everyMinute = gocron.CronJob("* * * * *", false)

// A fast clock is ahead of that of the test, and of Redis.
type fast struct {
	clockwork.Clock
	by time.Duration
}

func (f fast) Now() time.Time                  { return f.Clock.Now().Add(f.by) }
func (f fast) Since(t time.Time) time.Duration { return f.Now().Sub(t) }
func (f fast) Until(t time.Time) time.Duration { return t.Sub(f.Now()) }

// start starts a scheduler whose clock is ahead, and which is shut down with the test.
func start(t *testing.T, ahead time.Duration, distributed gocron.SchedulerOption) gocron.Scheduler {
	t.Helper()
	scheduler, err := gocron.NewScheduler(distributed, gocron.WithClock(fast{clockwork.NewRealClock(), ahead}), gocron.WithLocation(time.UTC))
	require.NoError(t, err)
	t.Cleanup(func() { _ = scheduler.Shutdown() })
	scheduler.Start()
	return scheduler
}

func add(t *testing.T, scheduler gocron.Scheduler, when gocron.JobDefinition, job any, options ...gocron.JobOption) gocron.Job {
	t.Helper()
	added, err := scheduler.NewJob(when, gocron.NewTask(job), append(options, gocron.WithName("report"))...)
	require.NoError(t, err)
	return added
}

func newLocker(t *testing.T, locks *redislock.LockManager) *gocronlock.Locker {
	t.Helper()
	locker, err := gocronlock.NewLocker(locks, 20*time.Second)
	require.NoError(t, err)
	return locker
}

// instances returns the lock managers of n instances of a service.
func instances(locks *redislocktest.Manager, n int) []*redislock.LockManager {
	managers := []*redislock.LockManager{locks.LockManager}
	for len(managers) < n {
		managers = append(managers, locks.Another())
	}
	return managers
}

// until waits until ctx ends, and returns why.
func until(ctx context.Context) error {
	<-ctx.Done()
	return context.Cause(ctx)
}
