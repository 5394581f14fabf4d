package guard

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// G22: the new master has never heard of the holder.
func TestGuardPreventsOverlapWhenFailoverLosesAnAcquisition(t *testing.T) {
	harness.SkipIfShort(t)
	inBothModes(t, func(t *testing.T, s *site) {
		first := harness.Acquire(t, s.Another(t).Manager, "key", maxTTL, redislock.WithAutoRenew(time.Hour))
		lost := s.failOver("key")
		s.requireHeldBack(s.Manager.Lock(ctx, "key", time.Second), lost, time.Second)
		require.ErrorIs(t, first.Err(), redislock.ErrLost)
	})
}

// The key ends early at the new master, and goes to a caller that has been waiting since before.
func TestGuardPreventsOverlapWhenFailoverLosesAnExtension(t *testing.T) {
	harness.SkipIfShort(t)
	inBothModes(t, func(t *testing.T, s *site) {
		first := harness.Acquire(t, s.unguarded, "key", time.Second)
		second := s.Manager.Lock(ctx, "key", time.Second)
		synctest.Wait()
		require.NoError(t, first.Extend(ctx, maxTTL))
		lost := s.failOver()
		s.Server.SetTTL("key", time.Second)
		s.requireHeldBack(second, lost, time.Second)
		require.ErrorIs(t, first.Err(), redislock.ErrLost)
	})
}

// The holder that the new master shows has gone, and its successor is at work.
func TestGuardPreventsOverlapWhenFailoverLosesAHandover(t *testing.T) {
	harness.SkipIfShort(t)
	for name, remove := range map[string]func(s *site, stale *redislock.Lock) []redislock.LockOption{
		"late release": func(s *site, stale *redislock.Lock) []redislock.LockOption { return nil },
		"Break": func(s *site, stale *redislock.Lock) []redislock.LockOption {
			require.NoError(s.t, s.Manager.Break(ctx, "key", harness.ManagerID(stale)))
			return nil
		},
		"ReleaseValue": func(s *site, stale *redislock.Lock) []redislock.LockOption {
			require.NoError(s.t, s.Manager.ReleaseValue(ctx, "key", stale.Value()))
			return nil
		},
		"WithSteal": func(s *site, stale *redislock.Lock) []redislock.LockOption {
			return []redislock.LockOption{redislock.WithSteal(harness.ManagerID(stale))}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, s *site) {
				stale := harness.Acquire(t, s.unguarded, "key", maxTTL)
				lost := s.failOver()
				l := s.Manager.Lock(ctx, "key", time.Second, remove(s, stale)...)
				time.Sleep(time.Second)
				_ = stale.Unlock() // if it still can, it hands the key over by a message
				s.requireHeldBack(l, lost, time.Second)
			})
		})
	}
}

func TestGuardPauseDelaysTheNextLocalHolder(t *testing.T) {
	harness.SkipIfShort(t)
	onSite(t, func(t *testing.T, s *site) {
		holder := harness.Acquire(t, s.unguarded, "key", maxTTL)
		var waiters []*redislock.Lock
		for range 4 {
			waiters = append(waiters, s.Manager.Lock(ctx, "key", maxTTL))
		}
		synctest.Wait()
		require.NoError(t, holder.Unlock())
		harness.Serve(t, waiters[0])
		require.NoError(t, waiters[1].Wait().Err)
		lost := s.failOver()
		require.NoError(t, waiters[1].Unlock())
		s.requireHeldBack(waiters[2], lost, maxTTL)
	})
}

func TestTakeoverFailsDuringTheGuardPauseAndLeavesTheLock(t *testing.T) {
	for _, delay := range []time.Duration{0, 400 * time.Millisecond} { // the latter counts as a stall
		t.Run(delay.String(), func(t *testing.T) {
			inBothModes(t, func(t *testing.T, s *site) {
				first, second := harness.Acquire(t, s.unguarded, "first", maxTTL), harness.Acquire(t, s.unguarded, "second", maxTTL)
				other := s.Another(t).Manager
				s.failOver() // which may have lost a use of the handle
				s.Delay.Store(int64(delay))
				_, err := s.Manager.Resume(ctx, first.Handle(), time.Second)
				requireGuardError(t, err)
				s.Delay.Store(0)
				_, err = other.TryLock(ctx, "second", time.Second, redislock.WithSteal(harness.ManagerID(second)))
				requireGuardError(t, err)
				require.NoError(t, first.Extend(ctx, maxTTL))
				require.NoError(t, second.Extend(ctx, maxTTL))
			})
		})
	}
}

func TestHeldBackStealGoesAheadOfEarlierWaiters(t *testing.T) {
	harness.SkipIfShort(t)
	inBothModes(t, func(t *testing.T, s *site) {
		holder := harness.Acquire(t, s.unguarded, "key", maxTTL)
		waiter := s.Manager.Lock(ctx, "key", time.Second)
		lost := s.failOver()
		l := s.Manager.Lock(ctx, "key", 7*time.Second, redislock.WithSteal(harness.ManagerID(holder)))
		s.requireHeldBack(l, lost, 7*time.Second)
		require.NoError(t, l.Unlock())
		harness.Serve(t, waiter)
	})
}

func TestSecondDataLossRestartsTheGuardPause(t *testing.T) {
	harness.SkipIfShort(t)
	for name, lose := range map[string]func(s *site) time.Time{
		"flush":    (*site).flush,
		"failover": func(s *site) time.Time { return s.failOver() },
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, s *site) {
				s.failOver()
				first, second := s.Manager.Lock(ctx, "key", 3*time.Second), s.Manager.Lock(ctx, "key", 3*time.Second)
				time.Sleep(maxTTL - 500*time.Millisecond)
				s.requireHeldBack(first, lose(s), 3*time.Second)
				require.NoError(t, first.Unlock())
				harness.Serve(t, second)
			})
		})
	}
}

// After a restart, other managers may have loaded every script again but the one that prolongs the held-back lease.
func TestHeldBackCallerGetsAFullLeaseFromAServerThatLostItsScripts(t *testing.T) {
	harness.SkipIfShort(t)
	inBothModes(t, func(t *testing.T, s *site) {
		before := harness.Acquire(t, s.Manager, "before", time.Second)
		require.NoError(t, before.Extend(ctx, 2*time.Second))
		require.NoError(t, before.Unlock())
		lost := s.flush()
		require.NoError(t, s.Client.ScriptFlush(ctx).Err())
		for _, script := range []string{"acquire", "try", "poll", "raise", "probe", "history"} {
			require.NoError(t, s.Client.ScriptLoad(ctx, protocol.TextOf(script+".lua")).Err())
		}
		s.requireHeldBack(s.Manager.Lock(ctx, "key", 20*time.Second), lost, 20*time.Second)
	})
}

func TestHeldBackCallerWaitsThroughAnOutage(t *testing.T) {
	harness.SkipIfShort(t)
	inBothModes(t, func(t *testing.T, s *site) {
		s.flush()
		l := s.Manager.Lock(ctx, "key", 3*time.Second)
		synctest.Wait()
		s.Refused.Store(true)
		s.Cut()
		time.Sleep(time.Minute)
		lost := s.flush()
		s.Refused.Store(false)
		s.requireHeldBack(l, lost, 3*time.Second)
	})
}

func TestFlushBetweenAcquireAndGuardCheckDelaysTheGrant(t *testing.T) {
	harness.SkipIfShort(t)
	inBothModes(t, func(t *testing.T, s *site) {
		var done atomic.Bool
		s.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			at := slices.IndexFunc(cmds, func(cmd redis.Cmder) bool { return harness.IsScript(cmd, "history.lua") })
			if at < 0 || len(cmds) == 1 || done.Swap(true) {
				return next(ctx, cmds)
			}
			at = max(at, 1) // between the two, whichever comes first
			_ = next(ctx, cmds[:at])
			s.Server.FlushAll()
			return next(ctx, cmds[at:])
		}))
		lost := time.Now()
		s.requireHeldBack(s.Manager.Lock(ctx, "key", time.Second), lost, time.Second)
	})
}

func TestUntrustedMarkerStartsTheGuardPause(t *testing.T) {
	harness.SkipIfShort(t)
	for name, change := range map[string]func(s *site){
		"evicted":    func(s *site) { s.Server.Del(protocol.HistoryKey) },
		"imported":   func(s *site) { _ = s.Server.Set(protocol.HistoryKey, "abc 0") },
		"garbled":    func(s *site) { _ = s.Server.Set(protocol.HistoryKey, "0 0 0") },
		"other type": func(s *site) { s.Server.Del(protocol.HistoryKey); s.Server.HSet(protocol.HistoryKey, "a", "b") },
		"clock set back": func(s *site) {
			_ = s.Server.Set(protocol.HistoryKey, fmt.Sprint("0 ", time.Now().Add(time.Hour).UnixMilli()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, s *site) {
				change(s)
				lost := time.Now()
				s.requireHeldBack(s.Manager.Lock(ctx, "key", time.Second), lost, time.Second)
			})
		})
	}
}

func TestFailedGuardCheckGrantsNothing(t *testing.T) {
	inBothModes(t, func(t *testing.T, s *site) {
		var failures atomic.Int32
		s.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			err := next(ctx, cmds)
			for _, cmd := range cmds {
				if harness.IsScript(cmd, "history.lua") && failures.Add(-1) >= 0 {
					cmd.SetErr(harness.ErrorReply([]string{"NOSCRIPT", "TRYAGAIN", "READONLY"}[failures.Load()]))
				}
			}
			return err
		}))
		failures.Store(3)
		_, err := s.Manager.TryLock(ctx, "old", time.Second)
		require.NoError(t, err)
		require.Negative(t, failures.Load(), "it was granted without a check")

		denied := "ERR This Redis command is not allowed from script"
		s.onInfo.Store(&denied)
		_, err = s.Manager.Acquire(ctx, "key", time.Second)
		require.ErrorContains(t, err, "lets scripts call INFO")
		synctest.Wait()
		require.False(t, s.Server.Exists("key"))
	})
}

// Otherwise the first call after a restart fails, however much later it comes.
func TestIdleManagerStartsTheGuardPause(t *testing.T) {
	inBothModes(t, func(t *testing.T, s *site) {
		s.flush()
		time.Sleep(maxTTL + 10*time.Second)
		_, err := s.Manager.TryLock(ctx, "key", time.Second)
		require.NoError(t, err)
	})
}
