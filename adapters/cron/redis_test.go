package cronlock_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/redislocktest"

	cronlock "github.com/redislock/redislock/adapters/cron"
)

// once is a schedule with one time, which may have passed. It counts on being asked by the Cron alone.
type once struct{ at time.Time }

func (o *once) Next(time.Time) (at time.Time) {
	at, o.at = o.at, time.Time{}
	return at
}

// startDue has the Cron start a job that has been due since at.
func (i *instance) startDue(name string, at time.Time, fn func(context.Context)) {
	id := i.Schedule(name, &once{at}, fn)
	for i.cron.Entry(id).Prev.IsZero() {
		time.Sleep(time.Millisecond)
	}
}

// runDue runs a job that has been due since at, in a new instance. It returns what the log was told at Error.
func runDue(t *testing.T, locks *redislock.LockManager, at time.Time, fn func(context.Context)) []error {
	t.Helper()
	i := start(t.Context(), t, locks)
	i.startDue("report", at, fn)
	<-i.cron.Stop().Done()
	return i.told()
}

func TestWrongPasswordIsLogged(t *testing.T) {
	t.Parallel()
	client, accept := adaptertest.WrongPassword(t)
	i, ran := start(t.Context(), t, adaptertest.Manager(t, client)), new(adaptertest.Runs)
	i.Schedule("report", cron.Every(time.Second), ran.Job)
	require.Eventually(t, func() bool { return len(i.told()) > 0 }, time.Minute, 10*time.Millisecond)
	require.ErrorContains(t, i.told()[0], "WRONGPASS")
	require.Zero(t, ran.Count())
	accept()
	require.Eventually(t, func() bool { return ran.Count() > 0 }, time.Minute, 10*time.Millisecond)
}

func TestRunThatNoReplicaConfirmsIsLoggedAsNotRun(t *testing.T) {
	t.Parallel()
	locks := adaptertest.Manager(t, redistest.Start(t).Client(nil), redislock.WithReplicas(1, time.Millisecond))
	require.Len(t, runDue(t, locks, time.Now(), func(context.Context) { t.Error("it has run") }), 1)
}

func TestRunWhoseVoteIsSplitIsLoggedAsNotRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		told := runDue(t, adaptertest.SplitQuorum(t, "report"), time.Now(), func(context.Context) { t.Error("it has run") })
		require.Len(t, told, 1)
		require.ErrorContains(t, told[0], "vote")
	})
}

func TestRunThatIsNotReleasedIsLoggedAsDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		told := runDue(t, locks.LockManager, time.Now(), func(context.Context) { locks.Down() })
		require.Len(t, told, 1)
		require.ErrorIs(t, told[0], redislock.ErrNotReleased)
	})
}

func TestRunExecutesOnceAcrossARedisRestart(t *testing.T) {
	t.Parallel()
	server, ran := adaptertest.Durable(t), new(adaptertest.Runs)
	at := time.Now()
	runDue(t, adaptertest.Manager(t, server.Client(nil)), at, func(ctx context.Context) {
		ran.Note()
		server.Kill()
		server.Run()
	})
	require.Empty(t, runDue(t, adaptertest.Manager(t, server.Client(nil)), at, ran.Job))
	require.Equal(t, 1, ran.Count())
}

func TestRunExecutesOnceOnEachTopology(t *testing.T) {
	adaptertest.OnEachTopology(t, func(t *testing.T, another adaptertest.Instances) {
		at, ran := time.Now(), new(adaptertest.Runs)
		for range 2 {
			require.Empty(t, runDue(t, another(), at, ran.Job))
			require.Equal(t, 1, ran.Count())
		}

		// Instances that come together may split the votes of a quorum. One of them still runs the job.
		var all []*instance
		for range 3 {
			all = append(all, start(t.Context(), t, another()))
		}
		for n := range 20 {
			at := time.Now()
			var together sync.WaitGroup
			for _, i := range all {
				together.Go(func() {
					i.cron.Start()
					i.startDue(fmt.Sprint("job ", n), at, ran.Job)
					<-i.cron.Stop().Done()
				})
			}
			together.Wait()
			require.Equal(t, 2+n, ran.Count())
		}
	})
}

func TestShutdownWaitsForTheJobAndTheRunStaysRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, ran := redislocktest.New(t), new(adaptertest.Runs)
		begin := time.Now()
		start(t.Context(), t, locks.LockManager).add(t, "* * * * *", func(context.Context) { time.Sleep(10 * time.Second) })
		time.Sleep(61 * time.Second)
		require.NoError(t, locks.Shutdown(t.Context()))
		require.Equal(t, 70*time.Second, time.Since(begin))
		// Under this name the release 8db097d looks too.
		require.Equal(t, 50*time.Second, locks.Client().PTTL(t.Context(), "report@2000-01-01T00:01:00Z").Val())
		start(t.Context(), t, locks.Another()).startNow(t, ran.Job)
		require.Zero(t, ran.Count())
	})
}

func TestPausedInstanceDoesNotRepeatTheRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, ran := redislocktest.New(t), new(adaptertest.Runs)
		require.Empty(t, runDue(t, locks.Another(), time.Now(), ran.Job))
		paused := start(t.Context(), t, locks.LockManager)
		paused.Suspend(2 * time.Minute)
		paused.startDue("report", time.Now(), ran.Job)
		<-paused.cron.Stop().Done()
		require.Equal(t, 1, ran.Count())
		require.Len(t, paused.told(), 1)
	})
}

func TestRestartGuardThatRefusesEveryRunIsReportedAtTheStart(t *testing.T) {
	t.Parallel()
	client := redistest.Start(t).Client(nil)
	for guard, want := range map[time.Duration]error{30 * time.Second: redislock.ErrInvalidArgument, time.Minute: nil} {
		locks := adaptertest.Manager(t, client, redislock.WithRestartGuard(guard))
		_, err := cronlock.New(t.Context(), cron.New(), locks, cron.DiscardLogger)
		require.ErrorIs(t, err, want, guard)
	}
}

// A restart guard of a minute would refuse a longer lease, and the manager would report a loss for each run.
func TestQuorumRecordsARunWithLeasesOfAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, begin := adaptertest.MemoryNodes(t), time.Now()
		locks, err := redislock.NewQuorumManager(nodes)
		require.NoError(t, err)
		defer locks.Close()
		require.Empty(t, runDue(t, locks, begin, func(context.Context) {}))
		for range 59 {
			time.Sleep(time.Second)
			left := nodes[0].PTTL(t.Context(), "report@2000-01-01T00:00:00Z").Val()
			require.Positive(t, left)
			require.LessOrEqual(t, left, time.Minute)
		}
		require.NoError(t, locks.Shutdown(t.Context()))
		require.Equal(t, time.Minute, time.Since(begin))
		require.Zero(t, locks.Stats().Expired)
	})
}
