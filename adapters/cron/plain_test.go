package cronlock_test

import (
	"context"
	"log/slog"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	cronlock "github.com/redislock/redislock/adapters/cron"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

// These tests compare a job with one that is added directly to the Cron.

type schedule func(time.Time) time.Time

func (s schedule) Next(t time.Time) time.Time { return s(t) }

func TestOwnScheduleRunsAsInAPlainCron(t *testing.T) {
	for name, next := range map[string]func(at, now time.Time, asked int) time.Time{
		"at once, and then hourly": func(_, now time.Time, asked int) time.Time {
			return now.Add(time.Duration(min(asked-1, 1)) * time.Hour)
		},
		"slower each time": func(_, now time.Time, asked int) time.Time { return now.Add(time.Duration(asked) * time.Minute) },
		"never later than a fixed time": func(at, _ time.Time, asked int) time.Time {
			if asked > 1 {
				return time.Time{}
			}
			return at
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				i, at := start(t.Context(), t, redislocktest.New(t).LockManager), time.Now().Add(time.Second)
				counting := func(asked *int) schedule {
					return func(now time.Time) time.Time { *asked++; return next(at, now, *asked) }
				}
				var plain, locked adaptertest.Runs
				var askedPlain, askedLocked int
				i.cron.Schedule(counting(&askedPlain), cron.FuncJob(func() { plain.Note() }))
				i.Schedule("report", counting(&askedLocked), locked.Job)
				time.Sleep(90 * time.Minute)
				<-i.cron.Stop().Done()
				require.NotEmpty(t, plain.Times())
				require.Equal(t, plain.Times(), locked.Times())
				require.Equal(t, askedPlain, askedLocked)
				require.Empty(t, i.told())
			})
		})
	}
}

func TestJobsThatAreDueTogetherShareOneCopyOfTheEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const jobs, ticks = 20, 3
		i, ran := start(t.Context(), t, redislocktest.New(t).LockManager), new(adaptertest.Runs)
		copies, end := i.CountCopies(), time.Now().Add(ticks*time.Hour)
		for n := range jobs {
			i.Schedule(strconv.Itoa(n), schedule(func(now time.Time) time.Time {
				if !now.Before(end) {
					return time.Time{}
				}
				return now.Add(time.Hour)
			}), ran.Job)
		}
		time.Sleep(24 * time.Hour)
		require.Equal(t, jobs*ticks, ran.Count())
		require.EqualValues(t, ticks, copies.Load())
	})
}

// A Cron that is started again asks its schedules again, so a job may be due before the time that was known.
func TestOwnScheduleRunsAfterARestartOfTheCron(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i, ran, delay := start(t.Context(), t, redislocktest.New(t).LockManager), new(adaptertest.Runs), time.Second
		i.Schedule("report", schedule(func(now time.Time) time.Time {
			defer func() { delay = time.Hour }()
			return now.Add(delay)
		}), ran.Job)
		time.Sleep(5 * time.Second)
		<-i.cron.Stop().Done()
		delay = time.Second
		i.cron.Start()
		time.Sleep(5 * time.Second)
		require.Equal(t, 2, ran.Count())
	})
}

func TestRunThatTheProgramCallsTakesPlaceUnderTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, ran := redislocktest.New(t), new(adaptertest.Runs)
		i := start(t.Context(), t, locks.LockManager)
		id, err := i.AddFunc("report", "0 3 * * *", func(ctx context.Context) {
			if redislock.FromContext(ctx).Err() == nil {
				ran.Note()
			}
		})
		require.NoError(t, err)
		run := i.cron.Entry(id).Job.Run
		run()
		require.Equal(t, 1, ran.Count(), "at the start")
		time.Sleep(4 * time.Hour)
		run()
		require.Equal(t, 3, ran.Count(), "after a scheduled run")
		locks.Hold("report", time.Minute)
		run()
		require.Equal(t, 3, ran.Count(), "beside another instance's run")
		require.Empty(t, i.told())
	})
}

// A plain Cron would go on starting the job.
func TestJobThatHangsIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t, redislock.WithOwner("billing"))
		start(t.Context(), t, locks.Another()).startDue("report", time.Now(), func(ctx context.Context) { <-ctx.Done() })
		i := start(t.Context(), t, locks.LockManager)
		i.add(t, "@every 10s", func(context.Context) { t.Error("it has run") })
		time.Sleep(65 * time.Second)
		require.Empty(t, i.told())
		time.Sleep(10 * time.Second)
		require.Len(t, i.told(), 1)
		require.ErrorContains(t, i.told()[0], `an earlier run has not ended after 1m10s, in "billing"`)
	})
}

func TestJobWhoseKeyIsDataIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		command []any // is sent before each of nine runs
		reports int
	}{
		"data":                   {[]any{"set", "report", "{}"}, 2},
		"data that expires":      {[]any{"set", "report", "{}", "nx", "ex", 3600}, 1},
		"a hash":                 {[]any{"hset", "report", "rows", 1}, 2},
		"another library's lock": {command: []any{"set", "report", "owner", "ex", 3600}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				i, client := start(t.Context(), t, locks.LockManager), locks.Client()
				i.add(t, "@every 10s", func(context.Context) { t.Error("it has run") })
				time.Sleep(5 * time.Second)
				for range 9 {
					client.Do(t.Context(), c.command...)
					time.Sleep(10 * time.Second)
				}
				require.Len(t, i.told(), c.reports)
				for _, err := range i.told() {
					require.ErrorContains(t, err, "own data")
				}
			})
		})
	}
}

func TestRunsDoNotPileUpInAStalledLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blocked := adaptertest.StallDefaultLog(t, "left to")
		locks, c, ran := redislocktest.New(t), cron.New(), new(adaptertest.Runs)
		jobs, err := cronlock.New(t.Context(), c, locks.LockManager, defaultLog{})
		require.NoError(t, err)
		jobs.Schedule("report", cron.Every(time.Second), ran.Job)
		other := locks.Hold("report", time.Minute)
		c.Start()
		defer c.Stop()
		time.Sleep(30500 * time.Millisecond)
		require.EqualValues(t, 8, blocked.Load())
		require.NoError(t, other.Unlock())
		time.Sleep(3 * time.Second)
		require.Equal(t, 3, ran.Count())
	})
}

type defaultLog struct{}

func (defaultLog) Info(message string, _ ...any)           { slog.Info(message) }
func (defaultLog) Error(_ error, message string, _ ...any) { slog.Error(message) }
