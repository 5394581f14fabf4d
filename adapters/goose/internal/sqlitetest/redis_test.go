package sqlitetest

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pressly/goose/v3"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

// up migrates in the background.
func up(ctx context.Context, provider *goose.Provider) <-chan error {
	outcome := make(chan error, 1)
	go func() {
		_, err := provider.Up(ctx)
		outcome <- err
	}()
	return outcome
}

func TestNothingIsMigratedWhileRedisIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, s := redislocktest.New(t), newService(t, takes(0))
		provider := s.start(t, locks.LockManager)
		locks.Down()
		require.ErrorContains(t, <-up(t.Context(), provider), "refused")
		require.Zero(t, s.runs.Load())
		locks.Up()
		require.NoError(t, <-up(t.Context(), provider))
	})
}

func TestMigrationsSucceedIfOnlyTheReleaseFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		s := newService(t, func(context.Context) error { locks.Down(); return nil })
		require.NoError(t, <-up(t.Context(), s.start(t, locks.LockManager)))
	})
}

func TestOutageLongerThanTheLeaseIsReported(t *testing.T) {
	for outage, want := range map[time.Duration]error{15 * time.Second: nil, 45 * time.Second: redislock.ErrLost} {
		synctest.Test(t, func(t *testing.T) {
			locks := redislocktest.New(t)
			s := newService(t, func(ctx context.Context) error {
				locks.Down()
				time.AfterFunc(outage, locks.Up)
				return takes(time.Minute)(ctx)
			})
			require.ErrorIs(t, <-up(t.Context(), s.start(t, locks.LockManager)), want)
			require.NoError(t, <-up(t.Context(), s.start(t, locks.Another())))
			require.EqualValues(t, 1, s.runs.Load())
		})
	}
}

func TestWrongPasswordIsReported(t *testing.T) {
	t.Parallel()
	client, accept := adaptertest.WrongPassword(t)
	s := newService(t, takes(0))
	provider := s.start(t, adaptertest.Manager(t, client))
	require.ErrorContains(t, <-up(t.Context(), provider), "WRONGPASS")
	require.Zero(t, s.runs.Load())
	accept()
	require.NoError(t, <-up(t.Context(), provider))
}

// requireOnce starts a second instance while the first migrates, after meanwhile.
func requireOnce(t *testing.T, another adaptertest.Instances, meanwhile func()) {
	begun, goOn := make(chan bool, 2), make(chan bool)
	s := newService(t, func(context.Context) error { begun <- true; <-goOn; return nil })
	first := up(t.Context(), s.start(t, another()))
	<-begun
	meanwhile()
	locks := another()
	second := up(t.Context(), s.start(t, locks))
	require.Eventually(t, func() bool { return locks.Stats().Queued > 0 }, time.Minute, 10*time.Millisecond)
	close(goOn)
	require.NoError(t, errors.Join(<-first, <-second))
	require.EqualValues(t, 1, s.runs.Load())
}

func TestMigrationRunsOnceAcrossARestartOfRedis(t *testing.T) {
	t.Parallel()
	server := adaptertest.Durable(t)
	requireOnce(t, func(...redislock.Option) *redislock.LockManager { return adaptertest.Manager(t, server.Client(nil)) }, func() {
		server.Kill()
		server.Run()
	})
}

func TestMigrationRunsOnceOnEachTopology(t *testing.T) {
	adaptertest.OnEachTopology(t, func(t *testing.T, another adaptertest.Instances) { requireOnce(t, another, func() {}) })
}
