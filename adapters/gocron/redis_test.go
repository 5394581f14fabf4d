package gocronlock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/redislocktest"

	gocronlock "github.com/redislock/redislock/adapters/gocron"
)

// runLocked runs a job once under a Locker, in a new instance. The channel gets nil after the job, or why it was skipped.
func runLocked(t *testing.T, locks *redislock.LockManager, job func()) <-chan error {
	t.Helper()
	locker, err := gocronlock.NewLocker(locks, 2*time.Minute)
	require.NoError(t, err)
	outcome := make(chan error, 1)
	add(t, start(t, 0, gocron.WithDistributedLocker(locker)), gocron.DurationJob(time.Hour), func() { job(); outcome <- nil }, immediately,
		gocron.WithEventListeners(gocron.AfterLockError(func(_ uuid.UUID, _ string, err error) { outcome <- err })))
	return outcome
}

// leads runs a job often under an Elector, in a new instance. The channel gets a value when the job has run.
func leads(t *testing.T, locks *redislock.LockManager) <-chan bool {
	t.Helper()
	elector, err := gocronlock.NewElector(locks, "leader")
	require.NoError(t, err)
	t.Cleanup(func() { _ = elector.Close() })
	ran := make(chan bool, 1)
	add(t, start(t, 0, gocron.WithDistributedElector(elector)), gocron.DurationJob(50*time.Millisecond), func() {
		select {
		case ran <- true:
		default:
		}
	})
	return ran
}

func TestWrongPasswordIsReported(t *testing.T) {
	t.Parallel()
	client, accept := adaptertest.WrongPassword(t)
	var log adaptertest.Transcript
	manager := adaptertest.Manager(t, client, redislock.WithLogger(log.Logger()))
	ran := leads(t, manager)
	log.Await(t, "WRONGPASS")
	require.ErrorContains(t, <-runLocked(t, manager, func() {}), "WRONGPASS")
	require.Empty(t, ran)
	accept()
	<-ran
}

func TestRunExecutesOnceAcrossARedisRestart(t *testing.T) {
	t.Parallel()
	server := adaptertest.Durable(t)
	require.NoError(t, <-runLocked(t, adaptertest.Manager(t, server.Client(nil)), server.Kill))
	server.Run()
	require.ErrorIs(t, <-runLocked(t, adaptertest.Manager(t, server.Client(nil)), func() {}), redislock.ErrNotAcquired)
}

func TestLockerAndElectorWorkOnEachTopology(t *testing.T) {
	adaptertest.OnEachTopology(t, func(t *testing.T, another adaptertest.Instances) {
		require.NoError(t, <-runLocked(t, another(), func() {}))
		require.ErrorIs(t, <-runLocked(t, another(), func() {}), redislock.ErrNotAcquired)

		leader := another()
		<-leads(t, leader)
		next := leads(t, another())
		time.Sleep(200 * time.Millisecond)
		require.Empty(t, next)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, leader.Shutdown(ctx))
		<-next
	})
}

func TestShutdownWaitsForTheJobAndTheRunStaysRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, begin := redislocktest.New(t), time.Now()
		outcome := runLocked(t, locks.LockManager, func() { time.Sleep(10 * time.Second) })
		time.Sleep(time.Second)
		require.NoError(t, locks.Shutdown(t.Context()))
		require.Equal(t, 10*time.Second, time.Since(begin))
		require.NoError(t, <-outcome)
		time.Sleep(109 * time.Second)
		// Under this name the release 8db097d looks too.
		require.Equal(t, time.Second, locks.Client().PTTL(t.Context(), "report:started").Val())
		require.ErrorIs(t, <-runLocked(t, locks.Another(), func() {}), redislock.ErrNotAcquired)
		time.Sleep(2 * time.Second)
		require.NoError(t, <-runLocked(t, locks.Another(), func() {}))
	})
}

func TestRestartGuardThatRefusesEveryRunIsReportedAtTheStart(t *testing.T) {
	t.Parallel()
	client := redistest.Start(t).Client(nil)
	for _, c := range []struct {
		guard, minHold time.Duration
		want           error
	}{
		{30 * time.Second, 30 * time.Second, nil},
		{30 * time.Second, time.Minute, redislock.ErrInvalidArgument},
		{10 * time.Second, time.Second, redislock.ErrInvalidArgument},
	} {
		_, err := gocronlock.NewLocker(adaptertest.Manager(t, client, redislock.WithRestartGuard(c.guard)), c.minHold)
		require.ErrorIs(t, err, c.want, "%+v", c)
	}
}

// A restart guard of minHold would refuse a longer lease, and the manager would report a loss for each run.
func TestQuorumRecordsARunWithLeasesOfMinHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, begin := adaptertest.MemoryNodes(t), time.Now()
		locks, err := redislock.NewQuorumManager(nodes)
		require.NoError(t, err)
		defer locks.Close()
		require.NoError(t, <-runLocked(t, locks, func() {}))
		for range 119 {
			time.Sleep(time.Second)
			left := nodes[0].PTTL(t.Context(), "report:started").Val()
			require.Positive(t, left)
			require.LessOrEqual(t, left, 2*time.Minute)
		}
		require.NoError(t, locks.Shutdown(t.Context()))
		require.Equal(t, 2*time.Minute, time.Since(begin))
		require.Zero(t, locks.Stats().Expired)
	})
}
