package gocronlock_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"

	gocronlock "github.com/redislock/redislock/adapters/gocron"
)

const guard = 2 * time.Minute

func TestRunTakesPlaceOnceAfterTheGuardsPause(t *testing.T) {
	for name, distributed := range map[string]func(*testing.T, *redislock.LockManager) gocron.SchedulerOption{
		"Locker": func(t *testing.T, locks *redislock.LockManager) gocron.SchedulerOption {
			return gocron.WithDistributedLocker(newLocker(t, locks))
		},
		"Elector": func(t *testing.T, locks *redislock.LockManager) gocron.SchedulerOption {
			elector, err := gocronlock.NewElector(locks, "leader")
			require.NoError(t, err)
			t.Cleanup(func() { _ = elector.Close() })
			return gocron.WithDistributedElector(elector)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				another, _ := adaptertest.Guarded(t, guard)
				begin, ran := time.Now(), new(adaptertest.Runs)
				for range 2 {
					add(t, start(t, 0, distributed(t, another())), gocron.CronJob("1 0 * * *", false), ran.Note)
				}
				time.Sleep(2 * guard)
				require.Equal(t, map[int]int{12: 1}, ran.PerTick(begin, 10*time.Second))
			})
		})
	}
}

func TestRunFromBeforeAFailoverIsNotRepeatedAfterThePause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		another, failOver := adaptertest.Guarded(t, guard)
		first, behind := another(), another()
		time.Sleep(guard + time.Second)
		require.NoError(t, <-runLocked(t, first, func() {}))
		failOver()
		time.Sleep(15 * time.Second)
		require.ErrorAs(t, <-runLocked(t, behind, func() {}), new(*redislock.HeldError))
	})
}

func TestSchedulerShutsDownDuringTheGuardsPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		another, _ := adaptertest.Guarded(t, guard)
		scheduler := start(t, 0, gocron.WithDistributedLocker(newLocker(t, another())))
		add(t, scheduler, gocron.DurationJob(time.Hour), func() { t.Error("it has run") }, immediately)
		time.Sleep(5 * time.Second)
		require.NoError(t, scheduler.Shutdown())
	})
}

func TestElectorKeepsARunThroughAPauseThatGrows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		another, failOver := adaptertest.Guarded(t, guard)
		elector, err := gocronlock.NewElector(another(), "leader")
		require.NoError(t, err)
		t.Cleanup(func() { _ = elector.Close() })
		ran := new(adaptertest.Runs)
		add(t, start(t, 0, gocron.WithDistributedElector(elector)), gocron.CronJob("1 0 * * *", false), ran.Note)
		time.Sleep(90 * time.Second) // the run waits for the end of the first pause
		failOver()
		time.Sleep(guard - time.Second)
		require.Zero(t, ran.Count())
		time.Sleep(30 * time.Second)
		require.Equal(t, 1, ran.Count())
	})
}
