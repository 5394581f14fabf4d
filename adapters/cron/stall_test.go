package cronlock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

// Redis stalls just before a run is due, for longer than TryLock waits.
func TestRunWaitsOutAStallUnlessItIsTooLate(t *testing.T) {
	for name, c := range map[string]struct {
		spec  string
		stall time.Duration
		runs  int
	}{
		"in time":             {"* * * * *", 13 * time.Second, 1},
		"over 30 s late":      {"* * * * *", 43 * time.Second, 0},
		"the next run is due": {"@every 8s", 13 * time.Second, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, ran := redislocktest.New(t), new(adaptertest.Runs)
				require.NoError(t, locks.Do(t.Context(), "other", time.Minute, func(context.Context) error { return nil })) // connects
				i := start(t.Context(), t, locks.LockManager)
				locks.Slow(time.Hour)
				time.AfterFunc(c.stall, func() { locks.Slow(0) })
				id, err := i.AddFunc("report", c.spec, ran.Job)
				require.NoError(t, err)
				job := i.cron.Entry(id).WrappedJob
				i.cron.Remove(id)
				job.Run()
				time.Sleep(time.Minute)
				require.Equal(t, c.runs, ran.Count())
				require.Len(t, i.told(), 1-c.runs)
			})
		})
	}
}

func TestRunWaitsOutEachKindOfStall(t *testing.T) {
	adaptertest.OnEachStall(t, "report@2000-01-01T00:00:00Z", func(t *testing.T, locks *redislock.LockManager) {
		i, ran := start(t.Context(), t, locks), new(adaptertest.Runs)
		id, err := i.AddFunc("report", "@hourly", ran.Job)
		require.NoError(t, err)
		i.cron.Entry(id).WrappedJob.Run()
		require.Equal(t, 1, ran.Count(), i.told())
	})
}
