package gocronlock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"

	gocronlock "github.com/redislock/redislock/adapters/gocron"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
)

// newElector returns an Elector that is closed with the test, and campaigns already.
func newElector(t *testing.T, locks *redislock.LockManager) *gocronlock.Elector {
	t.Helper()
	elector, err := gocronlock.NewElector(locks, "leader")
	require.NoError(t, err)
	t.Cleanup(func() { _ = elector.Close() })
	synctest.Wait()
	return elector
}

func TestOnlyTheLeaderRunsJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin, ran := time.Now(), make([]adaptertest.Runs, 3)
		for i, locks := range instances(redislocktest.New(t), 3) {
			scheduler := start(t, time.Duration(i)*100*time.Millisecond, gocron.WithDistributedElector(newElector(t, locks)))
			add(t, scheduler, gocron.CronJob("* * * * * *", true), ran[i].Note)
		}
		time.Sleep(1000*time.Second + 500*time.Millisecond)
		require.Equal(t, adaptertest.OnceEach(1000), ran[0].PerTick(begin, time.Second))
		require.Zero(t, ran[1].Count()+ran[2].Count())
	})
}

func TestAnotherInstanceTakesOverLeadership(t *testing.T) {
	for name, test := range map[string]struct {
		end    func(*redislocktest.Manager, *gocronlock.Elector)
		within time.Duration
	}{
		"at once when the leader is closed":          {func(_ *redislocktest.Manager, e *gocronlock.Elector) { _ = e.Close() }, 0},
		"after the lease when its manager is closed": {func(m *redislocktest.Manager, _ *gocronlock.Elector) { _ = m.Close() }, 15 * time.Second},
		"soon when the leader's lock is taken away":  {func(m *redislocktest.Manager, _ *gocronlock.Elector) { m.Lose("leader") }, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := redislocktest.New(t)
				first := newElector(t, locks.LockManager)
				second := newElector(t, locks.Another())
				require.NoError(t, first.IsLeader(t.Context()))
				require.ErrorIs(t, second.IsLeader(t.Context()), redislock.ErrNotHeld)

				err := error(nil)
				for range 50 {
					test.end(locks, first)
					synctest.Sleep(test.within)
					if err = first.IsLeader(t.Context()); err != nil {
						break // else it was the next one as well
					}
				}
				require.ErrorIs(t, err, redislock.ErrNotHeld)
				time.Sleep(time.Second)
				require.NoError(t, second.IsLeader(t.Context()))
			})
		})
	}
}

func TestDisconnectedInstanceLosesLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		elector := newElector(t, locks.LockManager)
		ctx, cancel := elector.Context(t.Context())
		defer cancel()
		locks.Down()
		time.Sleep(15 * time.Second)
		require.ErrorIs(t, elector.IsLeader(t.Context()), redislock.ErrLost)
		require.ErrorIs(t, context.Cause(ctx), redislock.ErrLost)

		locks.Up()
		time.Sleep(15 * time.Second)
		require.NoError(t, elector.IsLeader(t.Context()))
	})
}

// Whoever closes an Elector that is just being given the lock gives it back.
func TestElectorClosedImmediatelyLeaksNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		for range 20 {
			elector, err := gocronlock.NewElector(locks.LockManager, "leader")
			require.NoError(t, err)
			require.NoError(t, elector.Close())
			require.NoError(t, elector.Close())
			require.ErrorIs(t, elector.IsLeader(t.Context()), redislock.ErrNotHeld)
			synctest.Wait()
			require.NoError(t, locks.Hold("leader", time.Hour).Unlock())
		}
	})
}

// A bubble has to be left by all its goroutines.
func TestElectorEndsWithItsLockManager(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		_, err := gocronlock.NewElector(locks.LockManager, "leader")
		require.NoError(t, err)
		synctest.Wait()
		require.NoError(t, locks.Close())
		time.Sleep(15 * time.Second)
	})
}
