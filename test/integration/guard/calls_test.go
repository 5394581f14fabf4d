package guard

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestGuardPauseDelaysEveryKindOfWaiter(t *testing.T) {
	harness.SkipIfShort(t)
	const ttl = 3 * time.Second
	for name, wait := range map[string]func(m *redislock.LockManager) *redislock.Lock{
		"lock": func(m *redislock.LockManager) *redislock.Lock { return m.Lock(ctx, "key", ttl) },
		"chosen value": func(m *redislock.LockManager) *redislock.Lock {
			return m.Lock(ctx, "key", ttl, redislock.WithValue("v"))
		},
		"linger": func(m *redislock.LockManager) *redislock.Lock {
			return m.Lock(ctx, "key", ttl, redislock.WithLinger(time.Millisecond))
		},
		"session":      func(m *redislock.LockManager) *redislock.Lock { return m.Lock(m.Session(ctx), "key", ttl) },
		"several keys": func(m *redislock.LockManager) *redislock.Lock { return m.LockAll(ctx, []string{"a", "key"}, ttl) },
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, s *site) {
				require.NoError(t, wait(s.Manager).Unlock())
				harness.Acquire(t, s.unguarded, "key", maxTTL)
				lost := s.flush()
				s.requireHeldBack(wait(s.Manager), lost, ttl)
			})
		})
	}
}

func TestGuardPauseDoesNotCountAsTaken(t *testing.T) {
	inBothModes(t, func(t *testing.T, s *site) {
		before := s.Manager.Stats()
		s.flush()
		_, err := s.Manager.TryLock(ctx, "key", time.Second)
		requireGuardError(t, err)
		require.Equal(t, before.Taken, s.Manager.Stats().Taken)
		require.Equal(t, before.Failed+1, s.Manager.Stats().Failed)
	})
}

func TestGuardPauseDelaysLeaderAndOnce(t *testing.T) {
	harness.SkipIfShort(t)
	inBothModes(t, func(t *testing.T, s *site) {
		lost := s.flush()
		leading, stop := context.WithCancel(ctx)
		_ = s.Manager.Lead(leading, "key", 3*time.Second, func(context.Context) error { stop(); return nil })
		s.requireWaitIsOver(lost)

		lost = s.flush()
		_, err := redislock.Once(ctx, s.Manager, "key", 3*time.Second,
			func(context.Context) (int, bool, error) { return 0, false, nil },
			func(context.Context) (int, error) { return 1, nil })
		require.NoError(t, err)
		s.requireWaitIsOver(lost)
	})
}

// Each holder of a permit has to keep its own lease alive during the wait.
func TestGuardPauseDelaysSharersJoiningARestoredSharedLock(t *testing.T) {
	harness.SkipIfShort(t)
	const ttl = 3 * time.Second
	onSite(t, func(t *testing.T, s *site) {
		harness.AcquireRead(t, s.Manager, "read", maxTTL, redislock.WithAutoRenew(time.Hour))
		_, err := s.Manager.Semaphore("permits", 4).Acquire(ctx, 1, maxTTL, redislock.WithAutoRenew(time.Hour))
		require.NoError(t, err)
		lost, trips := s.failOver(), s.CountTrips()
		var readers []*redislock.Lock
		permits := make(chan *redislock.Lock, 3)
		for range 3 {
			readers = append(readers, s.Manager.RLock(ctx, "read", ttl))
			go func() {
				l, _ := s.Manager.Semaphore("permits", 4).Acquire(ctx, 1, ttl)
				permits <- l
			}()
		}
		for range maxTTL/time.Second - 1 {
			time.Sleep(time.Second)
			info, err := s.unguarded.Inspect(ctx, "permits")
			require.NoError(t, err)
			require.Len(t, info.Holders, 4)
		}
		harness.RequireWaiting(t, readers...)
		require.Empty(t, permits)
		for _, l := range readers {
			s.requireHeldBack(l, lost, ttl)
			s.requireHeldBack(<-permits, lost, ttl)
		}
		require.Less(t, trips.Load(), int32(300), "they ask all the time")
	})
}

// The second reader waits for the guard, and not for the first, which waits for it.
func TestHeldBackReaderIsNoDeadlock(t *testing.T) {
	harness.SkipIfShort(t)
	onSite(t, func(t *testing.T, s *site) {
		other, renewed := s.Another(t).Manager, redislock.WithAutoRenew(time.Hour)
		reading := harness.InsideOf(t, harness.AcquireRead(t, s.Manager, "a", maxTTL, renewed))
		holding := harness.InsideOf(t, harness.Acquire(t, other, "b", maxTTL, renewed))
		lost := s.failOver()
		waits := s.Manager.Lock(reading, "b", maxTTL)
		time.Sleep(time.Millisecond)
		s.requireHeldBack(other.RLock(holding, "a", maxTTL), lost, maxTTL)
		harness.RequireWaiting(t, waits)
	})
}

func TestTryLockFailsWithAnErrorThatNamesTheGuard(t *testing.T) {
	inBothModes(t, func(t *testing.T, s *site) {
		other := s.Another(t).Manager
		s.flush()
		_, err := s.Manager.TryLock(ctx, "key", time.Second)
		requireGuardError(t, err)
		require.ErrorContains(t, err, "another 30.001s")
		synctest.Wait()
		require.False(t, s.Server.Exists("key"))

		s.Manager.Lock(ctx, "key", time.Second)
		synctest.Wait()
		ran, err := other.TryDo(ctx, "key", time.Second, func(context.Context) error { return nil })
		require.False(t, ran)
		requireGuardError(t, err) // the key is taken, but nobody holds the lock
		_, err = other.TryLockAll(ctx, []string{"a", "b"}, time.Second)
		requireGuardError(t, err)
	})
}

func TestTrySucceedsAfterTheTimeThatItsErrorGives(t *testing.T) {
	inBothModes(t, func(t *testing.T, s *site) {
		lost := s.flush()
		_, err := s.Manager.TryLock(ctx, "key", time.Second)
		time.Sleep(timeLeft(t, err) / 2)
		_, err = s.Manager.TryLock(ctx, "key", time.Second)
		time.Sleep(timeLeft(t, err))
		_, err = s.Manager.TryLock(ctx, "key", time.Second)
		require.NoError(t, err)
		s.requireWaitIsOver(lost)
	})
}

func TestOthersSeeThatACallerIsHeldBack(t *testing.T) {
	harness.SkipIfShort(t)
	onSite(t, func(t *testing.T, s *site) {
		lost, renewed := s.flush(), redislock.WithAutoRenew(time.Hour)
		s.Manager.Lock(ctx, "lock", 3*time.Second, renewed)
		s.Manager.RLock(ctx, "read", 3*time.Second, renewed)
		holder := func(key string) redislock.Party {
			info, err := s.unguarded.Inspect(ctx, key)
			require.NoError(t, err)
			require.Len(t, info.Holders, 1)
			return info.Holders[0]
		}

		time.Sleep(maxTTL / 2)
		require.InDelta(t, maxTTL/2, s.Server.TTL(protocol.PauseKey), float64(time.Second))
		for _, key := range []string{"lock", "read"} {
			p := holder(key)
			require.Equal(t, "service", p.Owner)
			require.Contains(t, p.Note, "restart guard")
			require.WithinDuration(t, lost.Add(maxTTL), p.Since, time.Second)
		}

		time.Sleep(maxTTL/2 + 4*time.Second)
		require.False(t, s.Server.Exists(protocol.PauseKey))
		require.Empty(t, holder("lock").Note)
		require.Empty(t, holder("read").Note)
	}, redislock.WithOwner("service"))
}

func TestWaitThatEndsEarlyNamesTheGuardAndFreesTheKey(t *testing.T) {
	harness.SkipIfShort(t)
	inBothModes(t, func(t *testing.T, s *site) {
		s.flush()
		limit := redislock.WithWaitTimeout(5 * time.Second)
		for _, l := range []*redislock.Lock{
			s.Manager.Lock(ctx, "key", time.Second, limit),
			s.Manager.Lock(ctx, "key", time.Second, limit),
			s.Another(t).Manager.Lock(ctx, "key", time.Second, limit),
			s.Manager.LockAll(ctx, []string{"a", "b"}, time.Second, limit),
		} {
			requireGuardError(t, l.Wait().Err)
		}
		waiting, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := s.Manager.Acquire(waiting, "key", maxTTL)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "restart guard")
		synctest.Wait()
		require.Empty(t, s.Taken("key", "a", "b"))
	})
}

func TestHeldBackCallersKeepTheirOrderAcrossManagers(t *testing.T) {
	harness.SkipIfShort(t)
	onSite(t, func(t *testing.T, s *site) {
		managers := []*redislock.LockManager{s.Manager, s.Another(t).Manager}
		lost := s.flush()
		var waiters []*redislock.Lock
		for _, i := range []int{0, 0, 1, 0, 1, 1} {
			waiters = append(waiters, managers[i].Lock(ctx, "key", 3*time.Second))
			time.Sleep(100 * time.Millisecond)
		}
		s.requireHeldBack(waiters[0], lost, 3*time.Second)
		for i, l := range waiters {
			require.NoError(t, l.Wait().Err)
			harness.RequireWaiting(t, waiters[i+1:]...)
			require.NoError(t, l.Unlock())
		}
		s.requireWaitIsOver(lost)
	})
}

func TestMinHoldCountsFromTheEndOfTheGuardPause(t *testing.T) {
	harness.SkipIfShort(t)
	inBothModes(t, func(t *testing.T, s *site) {
		s.flush()
		l, err := s.Manager.Acquire(ctx, "key", time.Second, redislock.WithMinHold(20*time.Second))
		require.NoError(t, err)
		require.NoError(t, l.Unlock())
		released := time.Now()
		harness.Acquire(t, s.unguarded, "key", time.Second)
		require.GreaterOrEqual(t, time.Since(released), 20*time.Second)
	})
}

func TestExistingHolderIsNotDelayedByTheGuardPause(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		l := harness.Acquire(t, s.Manager, "key", 3*time.Second, redislock.WithAutoRenew(time.Hour))
		s.failOver()
		time.Sleep(15 * time.Second)
		require.Equal(t, 1, s.Manager.Stats().NodesAway)
		began := time.Now()
		inner, err := s.Manager.Acquire(harness.InsideOf(t, l), "key", maxTTL, redislock.WithReentry())
		require.NoError(t, err)
		require.NoError(t, inner.Unlock())
		require.NoError(t, l.Extend(ctx, maxTTL))
		require.NoError(t, l.Downgrade(ctx))
		require.Zero(t, time.Since(began))
		require.NoError(t, l.Unlock())
	})
}

func TestLeasesAreLimitedToTheGuardsMaxTTL(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		requireRefused := func(err error) {
			t.Helper()
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
			require.Regexp(t, "restart guard is for 30s or less|WithRestartGuard", err.Error())
		}
		requireRefused(s.Manager.Lock(ctx, "key", maxTTL+time.Millisecond).Wait().Err)
		requireRefused(s.Manager.Lock(ctx, "key", time.Second, redislock.WithMinHold(time.Minute)).Wait().Err)
		reader := harness.AcquireRead(t, s.Manager, "read", maxTTL)
		requireRefused(reader.Extend(ctx, time.Minute))
		requireRefused(reader.TryUpgrade(ctx))

		l, err := s.Manager.Resume(ctx, harness.Acquire(t, s.unguarded, "key", time.Hour).Handle(), time.Second)
		require.NoError(t, err)
		require.LessOrEqual(t, time.Until(l.ValidUntil()), maxTTL)
		require.NoError(t, l.Extend(ctx, time.Second))
		require.LessOrEqual(t, time.Until(l.ValidUntil()), maxTTL)
	})
}

func TestEachGuardPauseIsLoggedOnceAndCounted(t *testing.T) {
	harness.SkipIfShort(t)
	inBothModes(t, func(t *testing.T, s *site) {
		for waits := 2; waits <= 3; waits++ { // the first was that of a new server
			require.Zero(t, s.Manager.Stats().NodesAway)
			s.flush()
			l := s.Manager.Lock(ctx, "key", time.Second)
			synctest.Wait()
			require.Equal(t, 1, s.Manager.Stats().NodesAway)
			require.NoError(t, s.Manager.Lock(ctx, "another", time.Second).Wait().Err)
			harness.Serve(t, l)
			time.Sleep(time.Millisecond)
			require.Equal(t, waits, strings.Count(s.log.String(), "restart guard"), s.log.String())
		}
	})
}

func TestFreeLockTakesOneRoundTrip(t *testing.T) {
	inBothModes(t, func(t *testing.T, s *site) {
		require.NoError(t, harness.Acquire(t, s.Manager, "warm", time.Second).Unlock())
		synctest.Wait()
		trips := s.CountTrips()
		for _, key := range []string{"a", "b", "c"} {
			harness.Acquire(t, s.Manager, key, time.Second)
		}
		require.EqualValues(t, 3, trips.Load())
	})
}

func TestGuardPauseTellsAManagerWithoutTheGuard(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		s.Own = []redislock.Option{redislock.WithPrefix("app:")}
		observers := []*redislock.LockManager{s.unguarded, s.Another(t).Manager}
		s.flush()
		_, err := s.Manager.TryLock(ctx, "key", time.Second)
		requireGuardError(t, err)
		for _, m := range observers {
			left, pauseErr := m.GuardPause(ctx)
			require.NoError(t, pauseErr)
			require.InDelta(t, timeLeft(t, err), left, float64(time.Second))
		}
		time.Sleep(maxTTL + time.Second)
		for _, m := range observers {
			left, err := m.GuardPause(ctx)
			require.NoError(t, err)
			require.Zero(t, left)
		}
	})
}

// The server that would have the key of the pause may be down, while the keys of the caller are served.
func TestGuardPauseAsksNoClusterOrQuorum(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		for _, way := range p.Ways {
			way.GoAway()
		}
		cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:1"}, Dialer: p.Ways[0].Dial})
		defer cluster.Close()
		onCluster, err := redislock.NewLockManager(cluster)
		require.NoError(t, err)
		defer onCluster.Close()
		for _, m := range []*redislock.LockManager{p.LockManager, onCluster} {
			left, err := m.GuardPause(ctx)
			require.NoError(t, err)
			require.Zero(t, left)
		}
	})
}

func TestInspectHasNoKeyForThePause(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		const key = "redislock:pause"
		_, err := s.unguarded.Inspect(ctx, key)
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)

		s.Own = []redislock.Option{redislock.WithPrefix("app:")}
		m := s.Another(t).Manager
		time.Sleep(maxTTL + time.Second)
		harness.Acquire(t, m, key, time.Second)
		info, err := m.Inspect(ctx, key)
		require.NoError(t, err)
		require.Equal(t, "app:"+key, info.Key)
		require.Len(t, info.Holders, 1)
	})
}
