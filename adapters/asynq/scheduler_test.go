package asynqlock_test

import (
	"context"
	"errors"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"

	asynqlock "github.com/redislock/redislock/adapters/asynq"
)

// enqueued notes when a task was enqueued.
type enqueued struct {
	mu    sync.Mutex
	times []time.Time
}

func (e *enqueued) note(_ *asynq.TaskInfo, err error) {
	if err != nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.times = append(e.times, time.Now())
}

// perSecond returns how often a task was enqueued in each second since begin.
func (e *enqueued) perSecond(begin time.Time) map[int]int {
	e.mu.Lock()
	defer e.mu.Unlock()
	count := make(map[int]int)
	for _, at := range e.times {
		count[int(at.Sub(begin)/time.Second)]++
	}
	return count
}

// each returns what perSecond does if a task was enqueued once in each second from first to
// last.
func each(first, last int) map[int]int {
	count := make(map[int]int)
	for i := first; i <= last; i++ {
		count[i] = 1
	}
	return count
}

// everySecond returns a function that makes a scheduler which enqueues a task each second, and
// whose clock is late.
func everySecond(locks *redislocktest.Manager, late time.Duration, e *enqueued) func() (asynqlock.Scheduler, error) {
	return func() (asynqlock.Scheduler, error) {
		scheduler := asynq.NewSchedulerFromRedisClient(locks.Client(), &asynq.SchedulerOpts{
			LogLevel:        asynq.FatalLevel,
			PreEnqueueFunc:  func(*asynq.Task, []asynq.Option) { time.Sleep(late) },
			PostEnqueueFunc: e.note,
		})
		_, err := scheduler.Register("@every 1s", asynq.NewTask("report", nil))
		return scheduler, err
	}
}

// run has an instance run the scheduler until end is called, which waits for it.
func run(t *testing.T, manager *redislock.LockManager, newScheduler func() (asynqlock.Scheduler, error)) (end func() error) {
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	var err error
	go func() {
		defer close(ended)
		err = asynqlock.RunScheduler(ctx, manager, "scheduler", newScheduler)
	}()
	end = func() error {
		cancel()
		<-ended
		return err
	}
	t.Cleanup(func() { _ = end() })
	return end
}

// The clocks of bubbles begin at a full second.

func TestTaskIsEnqueuedOncePerSecondAcrossLeaderChanges(t *testing.T) {
	if testing.Short() {
		t.Skip("too slow for -short")
	}
	synctest.Test(t, func(t *testing.T) {
		locks, e := redislocktest.New(t), new(enqueued)
		begin := time.Now()
		var ends [3]func() error
		start := func(i int) {
			ends[i] = run(t, locks.LockManager, everySecond(locks, time.Duration(i)*100*time.Millisecond, e))
			synctest.Wait()
		}
		for i := range ends {
			start(i)
		}
		time.Sleep(500 * time.Millisecond)
		for i := range 10 { // the leader resigns each time, and stands in line again
			time.Sleep(100 * time.Second)
			require.NoError(t, ends[i%3]())
			start(i % 3)
		}
		require.Equal(t, each(1, 1000), e.perSecond(begin))
	})
}

func TestSchedulerIsShutDownWhenTheLockIsLostAndRunsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, e := redislocktest.New(t), new(enqueued)
		begin := time.Now()
		time.Sleep(300 * time.Millisecond) // so that no renewal, by which the leader learns of it, meets a task
		run(t, locks.LockManager, everySecond(locks, 0, e))
		time.Sleep(4200 * time.Millisecond)
		require.NoError(t, locks.Client().Set(t.Context(), "scheduler", "another's", 16*time.Second).Err())
		time.Sleep(26 * time.Second)
		want := each(1, 5)
		maps.Copy(want, each(21, 30))
		require.Equal(t, want, e.perSecond(begin))
	})
}

func TestAnotherInstanceLeadsWhenTheLeaderDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, e := redislocktest.New(t), new(enqueued)
		begin := time.Now()
		locks.Hold("scheduler", 15*time.Second) // who never releases it
		run(t, locks.LockManager, everySecond(locks, 0, e))
		time.Sleep(20*time.Second + 500*time.Millisecond)
		require.Equal(t, each(16, 20), e.perSecond(begin))
	})
}

// Redis is gone for a while: asynq cannot enqueue then anyway.
func TestSchedulerRunsAgainOnceRedisIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, e := redislocktest.New(t), new(enqueued)
		begin := time.Now()
		locks.Down()
		end := run(t, locks.LockManager, everySecond(locks, 0, e))
		time.Sleep(time.Minute)
		locks.Up()
		time.Sleep(time.Minute)
		require.Equal(t, 1, e.perSecond(begin)[110])
		require.NoError(t, end())
	})
}

// A plan is a Scheduler without asynq.
type plan struct {
	start    func() error
	shutdown func()
}

func (p plan) Start() error { return p.start() }
func (p plan) Shutdown()    { p.shutdown() }

func TestSchedulerThatPanicsOrFailsGivesWayToAnother(t *testing.T) {
	broken := errors.New("broken")
	for name, newScheduler := range map[string]func() (asynqlock.Scheduler, error){
		"cannot be made":    func() (asynqlock.Scheduler, error) { return nil, broken },
		"cannot be started": func() (asynqlock.Scheduler, error) { return plan{start: func() error { return broken }}, nil },
		"panics":            func() (asynqlock.Scheduler, error) { panic(broken) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				err := func() (err error) {
					defer func() {
						if r := recover(); r != nil {
							err = r.(error)
						}
					}()
					return asynqlock.RunScheduler(t.Context(), locks.LockManager, "scheduler", newScheduler)
				}()
				require.ErrorIs(t, err, broken)
				require.NoError(t, locks.Hold("scheduler", time.Second).Unlock())
			})
		})
	}
}

// The lock is released only when nothing is enqueued any more.
func TestLeaderLeadsUntilItsSchedulerIsShutDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		slow := plan{func() error { return nil }, func() { time.Sleep(time.Minute) }}
		end := run(t, locks.LockManager, func() (asynqlock.Scheduler, error) { return slow, nil })
		synctest.Wait()
		go end()
		time.Sleep(59 * time.Second)
		_, err := locks.Another().TryLock(t.Context(), "scheduler", time.Second)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		time.Sleep(2 * time.Second)
		require.NoError(t, locks.Hold("scheduler", time.Second).Unlock())
	})
}

// asynq deletes the history of each registered task when it shuts down.
func TestSuccessorDoesNotWaitForTheCleanUpOfAsynq(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tasks, locks := redislocktest.New(t), redislocktest.New(t)
		end := run(t, locks.LockManager, func() (asynqlock.Scheduler, error) {
			scheduler := asynq.NewSchedulerFromRedisClient(tasks.Client(), &asynq.SchedulerOpts{LogLevel: asynq.FatalLevel})
			for range 100 {
				if _, err := scheduler.Register("@yearly", asynq.NewTask("report", nil)); err != nil {
					return nil, err
				}
			}
			return scheduler, nil
		})
		synctest.Wait()
		tasks.Slow(100 * time.Millisecond)
		begin, successor := time.Now(), locks.Another().Lock(t.Context(), "scheduler", time.Minute)
		go end()
		require.NoError(t, successor.Wait().Err)
		require.Less(t, time.Since(begin), time.Second)
		require.NoError(t, end())
		require.GreaterOrEqual(t, time.Since(begin), 10*time.Second, "RunScheduler returns after the clean-up")
	})
}

func TestRunSchedulerReturnsPermanentErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		none := func() (asynqlock.Scheduler, error) { return nil, nil }
		require.ErrorIs(t, asynqlock.RunScheduler(t.Context(), nil, "scheduler", none), redislock.ErrInvalidArgument)
		require.ErrorIs(t, asynqlock.RunScheduler(t.Context(), locks.LockManager, "redislock:scheduler", none), redislock.ErrInvalidArgument)
		require.NoError(t, locks.Close())
		require.ErrorIs(t, asynqlock.RunScheduler(t.Context(), locks.LockManager, "scheduler", none), redislock.ErrClosed)
	})
}

func TestRunSchedulerEndsWithItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := redislocktest.New(t).Client()
		manager := adaptertest.Manager(t, client)
		require.NoError(t, client.Close())
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorIs(t, asynqlock.RunScheduler(ctx, manager, "scheduler", func() (asynqlock.Scheduler, error) { return nil, nil }), redis.ErrClosed)
	})
}

func TestSchedulerStopsDuringAnOutageAndRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tasks, locks, e := redislocktest.New(t), redislocktest.New(t), new(enqueued)
		begin := time.Now()
		run(t, locks.LockManager, everySecond(tasks, 0, e))
		time.Sleep(3 * time.Second)
		locks.Down()
		time.Sleep(40 * time.Second)
		locks.Up()
		time.Sleep(20 * time.Second)
		count := e.perSecond(begin)
		require.Equal(t, []int{1, 0, 1}, []int{count[10], count[20], count[60]})
	})
}

// The test imitates an instance of the release 8db097d, which takes the key as a plain lock.
func TestOldAndNewSchedulersExcludeEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, e := redislocktest.New(t), new(enqueued)
		begin, earlier := time.Now(), locks.Hold("scheduler", time.Hour)
		end := run(t, locks.LockManager, everySecond(locks, 0, e))
		time.Sleep(10*time.Second + 500*time.Millisecond)
		require.NoError(t, earlier.Unlock())
		next := locks.Another().Lock(t.Context(), "scheduler", time.Minute)
		time.Sleep(5 * time.Second)
		require.Zero(t, next.Token())
		leader, err := locks.Leader(t.Context(), "scheduler")
		require.NoError(t, err)
		require.Positive(t, leader.Token)
		require.NoError(t, end())
		require.NoError(t, next.Wait().Err)
		require.Equal(t, each(11, 15), e.perSecond(begin))
	})
}
