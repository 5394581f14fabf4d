package gocronlock_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"

	gocronlock "github.com/redislock/redislock/adapters/gocron"
)

var immediately = gocron.WithStartAt(gocron.WithStartImmediately())

// startElected starts an instance whose daily job is due at once, without waiting for the election.
func startElected(t *testing.T, locks *redislock.LockManager, job any) *gocronlock.Elector {
	t.Helper()
	elector, err := gocronlock.NewElector(locks, "leader")
	require.NoError(t, err)
	t.Cleanup(func() { _ = elector.Close() })
	add(t, start(t, 0, gocron.WithDistributedElector(elector)), gocron.DurationJob(24*time.Hour), job, immediately)
	return elector
}

// The instances end one after the other, so each gets to lead.
func TestStartupRunExecutesOnce(t *testing.T) {
	for _, n := range []int{1, 3} {
		t.Run(fmt.Sprint(n, " instances"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, ran := redislocktest.New(t), new(adaptertest.Runs)
				locks.Slow(10 * time.Millisecond)
				var electors []*gocronlock.Elector
				for _, manager := range instances(locks, n) {
					electors = append(electors, startElected(t, manager, ran.Note))
				}
				time.Sleep(time.Second)
				require.Equal(t, 1, ran.Count())
				for range electors {
					for _, elector := range electors {
						if elector.IsLeader(t.Context()) == nil {
							require.NoError(t, elector.Close())
							time.Sleep(100 * time.Millisecond)
						}
					}
				}
				require.Equal(t, 1, ran.Count())
			})
		})
	}
}

func TestStartupRunWaitsOutABriefOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, ran := redislocktest.New(t), new(adaptertest.Runs)
		locks.Down()
		startElected(t, locks.LockManager, ran.Note)
		time.Sleep(time.Second)
		locks.Up()
		time.Sleep(10 * time.Second)
		require.Equal(t, 1, ran.Count())
	})
}

func TestWaitForTheFirstElectionIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locks.Slow(time.Hour)
		begin, elector := time.Now(), newElector(t, locks.LockManager)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, elector.IsLeader(ctx), redislock.ErrNotHeld)
		require.Equal(t, time.Second, time.Since(begin))
		for range 2 {
			require.ErrorIs(t, elector.IsLeader(t.Context()), redislock.ErrNotHeld)
			require.Equal(t, 5*time.Second, time.Since(begin))
		}
		job, done := elector.Context(t.Context())
		defer done()
		require.Error(t, job.Err())
		locks.Slow(0)
		time.Sleep(time.Minute)
		require.NoError(t, elector.IsLeader(t.Context()))
	})
}

// The test imitates an Elector of the release 8db097d, which takes the key as a plain lock.
func TestOldAndNewElectorsExcludeEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, ran := redislocktest.New(t), new(adaptertest.Runs)
		earlier := locks.Hold("leader", time.Hour)
		elector := startElected(t, locks.LockManager, ran.Note)
		synctest.Wait()
		require.NoError(t, earlier.Unlock())
		time.Sleep(time.Minute)
		require.Zero(t, ran.Count(), "the run was due while the other led")
		require.NoError(t, elector.IsLeader(t.Context()))
		_, err := locks.Another().TryLock(t.Context(), "leader", time.Second)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
	})
}

func TestNextLeaderWaitsForTheJobs(t *testing.T) {
	for name, test := range map[string]struct {
		end   func(*testing.T, *redislock.LockManager) error
		cause error
	}{
		"Shutdown": {func(t *testing.T, m *redislock.LockManager) error { return m.Shutdown(t.Context()) }, redislock.ErrClosed},
		"Break": {func(t *testing.T, m *redislock.LockManager) error {
			leader, err := m.Leader(t.Context(), "leader")
			if err != nil {
				return err
			}
			return m.Break(t.Context(), "leader", leader.ID)
		}, redislock.ErrBroken},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				first, second := newElector(t, locks.LockManager), newElector(t, locks.Another())
				told := make(chan error, 2)
				add(t, start(t, 0, gocron.WithDistributedElector(first)), gocron.DurationJob(time.Hour), func(ctx context.Context) {
					ctx, cancel := first.Context(ctx)
					defer cancel()
					told <- until(ctx)
					time.Sleep(3 * time.Second)
				}, immediately)
				time.Sleep(time.Minute)
				go func() { told <- test.end(t, locks.LockManager) }()
				time.Sleep(2 * time.Second)
				require.ErrorIs(t, first.IsLeader(t.Context()), test.cause)
				require.ErrorIs(t, second.IsLeader(t.Context()), redislock.ErrNotHeld)
				time.Sleep(1500 * time.Millisecond)
				require.NoError(t, second.IsLeader(t.Context()))
				one, other := <-told, <-told
				if one == nil {
					one, other = other, one
				}
				require.ErrorIs(t, one, test.cause)
				require.NoError(t, other)
			})
		})
	}
}

func TestCloseWaitsForNoJobAndReportsAFailedRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		elector := newElector(t, locks.LockManager)
		ctx, cancel := elector.Context(t.Context())
		defer cancel()
		locks.Slow(time.Hour)
		require.ErrorIs(t, elector.Close(), context.DeadlineExceeded)
		require.Error(t, ctx.Err())
	})
}

func TestElectorEndsWithItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := redislocktest.New(t).Client()
		manager := adaptertest.Manager(t, client)
		require.NoError(t, client.Close())
		require.ErrorIs(t, newElector(t, manager).IsLeader(t.Context()), redis.ErrClosed)
	})
}

// The README sends users of this mode to the Elector.
func TestQueuedRunExecutesOnceWithAnElector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		due, ran := time.Now().Add(time.Minute), new(adaptertest.Runs)
		for _, locks := range instances(redislocktest.New(t), 2) {
			scheduler, err := gocron.NewScheduler(gocron.WithDistributedElector(newElector(t, locks)), gocron.WithLimitConcurrentJobs(1, gocron.LimitModeWait))
			require.NoError(t, err)
			defer scheduler.Shutdown()
			add(t, scheduler, gocron.DurationJob(time.Hour), func() { time.Sleep(time.Minute) }, gocron.WithStartAt(gocron.WithStartDateTime(due)))
			add(t, scheduler, gocron.DurationJob(time.Hour), ran.Note, gocron.WithStartAt(gocron.WithStartDateTime(due.Add(time.Second))))
			scheduler.Start()
		}
		time.Sleep(5 * time.Minute)
		require.Equal(t, map[int]int{1: 1}, ran.PerTick(due, time.Minute))
	})
}
