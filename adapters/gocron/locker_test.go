package gocronlock_test

import (
	"bytes"
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"

	gocronlock "github.com/redislock/redislock/adapters/gocron"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
)

// The clocks of bubbles begin at a full minute.

func TestEachRunExecutesOnceDespiteClockSkew(t *testing.T) {
	if testing.Short() {
		t.Skip("too slow for -short")
	}
	for name, job := range map[string]struct {
		takes time.Duration
		runs  int
	}{
		"done at once":                        {0, 1000},
		"done between the ticks":              {150 * time.Millisecond, 100},
		"takes longer than the shortest hold": {25 * time.Second, 100},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				begin, ran := time.Now(), new(adaptertest.Runs)
				for i, locks := range instances(redislocktest.New(t), 3) {
					scheduler := start(t, time.Duration(i)*100*time.Millisecond, gocron.WithDistributedLocker(newLocker(t, locks)))
					add(t, scheduler, everyMinute, func() {
						ran.Note()
						time.Sleep(job.takes)
					})
				}
				time.Sleep(time.Duration(job.runs)*time.Minute + 30*time.Second)
				require.Equal(t, adaptertest.OnceEach(job.runs), ran.PerTick(begin, time.Minute))
			})
		})
	}
}

func TestJobLongerThanItsLeaseStaysExclusive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin, ran := time.Now(), new(adaptertest.Runs)
		for i, locks := range instances(redislocktest.New(t), 3) {
			scheduler := start(t, time.Duration(i)*100*time.Millisecond, gocron.WithDistributedLocker(newLocker(t, locks)))
			add(t, scheduler, everyMinute, func() {
				ran.Note()
				time.Sleep(9*time.Minute + 30*time.Second)
			})
		}
		time.Sleep(40*time.Minute + 45*time.Second)
		require.Equal(t, map[int]int{1: 1, 11: 1, 21: 1, 31: 1}, ran.PerTick(begin, time.Minute))
	})
}

func TestJobThatPanicsRunsAgainNextTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin, ran := time.Now(), new(adaptertest.Runs)
		var panics atomic.Int32
		for i, locks := range instances(redislocktest.New(t), 2) {
			scheduler := start(t, time.Duration(i)*100*time.Millisecond, gocron.WithDistributedLocker(newLocker(t, locks)))
			add(t, scheduler, everyMinute, func() {
				ran.Note()
				panic("broken")
			}, gocron.WithEventListeners(gocron.AfterJobRunsWithPanic(func(uuid.UUID, string, any) { panics.Add(1) })))
		}
		time.Sleep(5*time.Minute + 30*time.Second)
		require.Equal(t, adaptertest.OnceEach(5), ran.PerTick(begin, time.Minute))
		require.EqualValues(t, 5, panics.Load())
	})
}

func TestJobIsCancelledWhenItsLockIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locker := newLocker(t, locks.LockManager)
		told := make(chan error, 1)
		add(t, start(t, 0, gocron.WithDistributedLocker(locker)), everyMinute, func(ctx context.Context) {
			ctx, cancel := locker.Context(ctx, "report")
			defer cancel()
			if redislock.FromContext(ctx).Token() == 0 {
				t.Error("the job finds no fencing token")
			}
			told <- until(ctx)
		})
		time.Sleep(time.Minute + time.Second)
		locks.Lose("report")
		require.ErrorIs(t, <-told, redislock.ErrLost)
		require.Less(t, time.Now().Second(), 10)

		ctx, cancel := locker.Context(t.Context(), "another job")
		defer cancel()
		require.Error(t, ctx.Err())
	})
}

// After a loss the job may begin again while the first run still ends. That leaves the
// second run's lock alone.
func TestRunThatHasLostItsLockEndsAfterTheNextHasBegun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locker := newLocker(t, locks.LockManager)
		first, err := locker.Lock(t.Context(), "report")
		require.NoError(t, err)
		locks.Lose("report")
		time.Sleep(time.Minute)
		second, err := locker.Lock(t.Context(), "report")
		require.NoError(t, err)
		require.ErrorIs(t, first.Unlock(t.Context()), redislock.ErrLost)

		ctx, cancel := locker.Context(t.Context(), "report")
		defer cancel()
		require.NoError(t, ctx.Err())
		require.NoError(t, second.Unlock(t.Context()))
		require.ErrorIs(t, context.Cause(ctx), redislock.ErrReleased)
	})
}

func TestSchedulerShutdownDuringARunLetsAnotherRunTheJob(t *testing.T) {
	for name, end := range map[string]func(gocron.Scheduler, gocron.Job) error{
		"shut down":   func(s gocron.Scheduler, _ gocron.Job) error { return s.Shutdown() },
		"job removed": func(s gocron.Scheduler, j gocron.Job) error { return s.RemoveJob(j.ID()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				managers := instances(redislocktest.New(t), 2)
				ending := start(t, time.Second, gocron.WithDistributedLocker(newLocker(t, managers[0])))
				job := add(t, ending, everyMinute, func(ctx context.Context) { <-ctx.Done() })
				ran := new(adaptertest.Runs)
				add(t, start(t, 0, gocron.WithDistributedLocker(newLocker(t, managers[1]))), everyMinute, ran.Note)

				time.Sleep(110 * time.Second)
				require.Zero(t, ran.Count())
				require.NoError(t, end(ending, job))
				time.Sleep(20 * time.Second)
				require.Equal(t, 1, ran.Count())
			})
		})
	}
}

// So it is in gocron up to v2.23.1, for a job that is removed during a run.
func TestUnlockReleasesWithAContextThatHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		ctx, cancel := context.WithCancel(t.Context())
		lock, err := newLocker(t, locks.LockManager).Lock(ctx, "report")
		require.NoError(t, err)
		cancel()
		require.NoError(t, lock.Unlock(ctx))
		require.NoError(t, locks.Hold("report", time.Second).Unlock())

		_, err = newLocker(t, locks.Another()).Lock(ctx, "report")
		require.ErrorIs(t, err, context.Canceled)
	})
}

// What an instance leaves behind that ends after a run, or in it, is gone in time.
func TestStoppedInstanceBlocksNoJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		managers := instances(redislocktest.New(t), 2)
		first, second := newLocker(t, managers[0]), newLocker(t, managers[1])

		lock, err := first.Lock(t.Context(), "done")
		require.NoError(t, err)
		require.NoError(t, lock.Unlock(t.Context()))
		_, err = first.Lock(t.Context(), "under way")
		require.NoError(t, err)
		begin := time.Now()
		require.NoError(t, managers[0].Close())
		require.Zero(t, time.Since(begin))

		time.Sleep(19 * time.Second)
		_, err = second.Lock(t.Context(), "done")
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		time.Sleep(7 * time.Second)
		for _, name := range []string{"done", "under way"} {
			lock, err := second.Lock(t.Context(), name)
			require.NoError(t, err, name)
			require.NoError(t, lock.Unlock(t.Context()))
		}
	})
}

func TestRunIsSkippedAndReportedWhileRedisIsUnreachable(t *testing.T) {
	for name, trouble := range map[string]struct{ begin, end func(*redislocktest.Manager) }{
		"down":  {(*redislocktest.Manager).Down, (*redislocktest.Manager).Up},
		"hangs": {func(m *redislocktest.Manager) { m.Slow(time.Hour) }, func(m *redislocktest.Manager) { m.Slow(0) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, ran := redislocktest.New(t), new(adaptertest.Runs)
				begin := time.Now()
				var told []error
				add(t, start(t, 0, gocron.WithDistributedLocker(newLocker(t, locks.LockManager))), everyMinute, ran.Note,
					gocron.WithEventListeners(gocron.AfterLockError(func(_ uuid.UUID, _ string, err error) { told = append(told, err) })))
				time.Sleep(30 * time.Second)
				trouble.begin(locks)
				time.Sleep(time.Minute)
				trouble.end(locks)
				time.Sleep(time.Minute)
				require.Equal(t, map[int]int{2: 1}, ran.PerTick(begin, time.Minute))
				require.Len(t, told, 1)
				require.NotErrorIs(t, told[0], redislock.ErrNotAcquired)
			})
		})
	}
}

// An instance that finds the job running does not keep the next one from starting it.
func TestJobThatEndsBetweenTwoInstancesCanRunAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		managers := instances(redislocktest.New(t), 3)
		lock, err := newLocker(t, managers[0]).Lock(t.Context(), "report")
		require.NoError(t, err)
		time.Sleep(time.Minute)
		_, err = newLocker(t, managers[1]).Lock(t.Context(), "report")
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NoError(t, lock.Unlock(t.Context()))
		_, err = newLocker(t, managers[2]).Lock(t.Context(), "report")
		require.NoError(t, err)
	})
}

// The README's listener ignores a HeldError, and gocron alone would go on starting the job.
func TestJobThatHangsIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		_, err := newLocker(t, locks.Another()).Lock(t.Context(), "report")
		require.NoError(t, err)
		time.Sleep(40 * time.Second)
		require.ErrorAs(t, <-runLocked(t, locks.LockManager, func() {}), new(*redislock.HeldError))
		time.Sleep(40 * time.Second)
		err = <-runLocked(t, locks.LockManager, func() {})
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NotErrorAs(t, err, new(*redislock.HeldError))
		require.ErrorContains(t, err, "an earlier run has not ended after 1m20s")
	})
}

func TestJobWhoseKeyIsDataIsReportedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		require.NoError(t, locks.Client().Set(t.Context(), "report", "{}", 0).Err())
		locker := newLocker(t, locks.LockManager)
		for range 2 {
			_, err := locker.Lock(t.Context(), "report")
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
			require.NotErrorAs(t, err, new(*redislock.HeldError))
			require.ErrorContains(t, err, "own data")
			_, err = locker.Lock(t.Context(), "report")
			require.ErrorAs(t, err, new(*redislock.HeldError))
			time.Sleep(time.Minute)
		}
	})
}

// The request of an instance was under way for so long that the job may have run elsewhere.
func TestLateReplyStartsNoJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locker, err := gocronlock.NewLocker(locks.LockManager, 2*time.Second)
		require.NoError(t, err)
		locks.Slow(1500 * time.Millisecond)
		begin := time.Now()
		_, err = locker.Lock(t.Context(), "report")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, time.Second, time.Since(begin))
	})
}

func TestSuccessfulRunLogsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		warnings := slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})
		locks := redislocktest.New(t, redislock.WithLogger(slog.New(warnings)))
		lock, err := newLocker(t, locks.LockManager).Lock(t.Context(), "report")
		require.NoError(t, err)
		require.NoError(t, lock.Unlock(t.Context()))
		synctest.Sleep(time.Minute)
		require.Empty(t, log.String())
	})
}

func TestInvalidArgumentsAreRejected(t *testing.T) {
	locks := redislocktest.New(t)
	_, err := gocronlock.NewLocker(nil, time.Second)
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	_, err = gocronlock.NewLocker(locks.LockManager, 0)
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	_, err = gocronlock.NewElector(nil, "leader")
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	_, err = gocronlock.NewElector(locks.LockManager, "redislock:leader")
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
}
