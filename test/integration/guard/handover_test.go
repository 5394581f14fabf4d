package guard

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// countAcquires counts the calls of acquire.lua by the site's guarded manager, from now on.
func (s *site) countAcquires() *atomic.Int32 {
	synctest.Wait()
	n := new(atomic.Int32)
	s.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		if slices.ContainsFunc(cmds, func(cmd redis.Cmder) bool { return harness.IsScript(cmd, "acquire.lua") }) {
			n.Add(1)
		}
		return next(ctx, cmds)
	}))
	return n
}

// The first waiter learns of its grant by a message, and the others by the reply to a release.
func TestHandoverBetweenGuardedManagersNeedsNoConfirmation(t *testing.T) {
	for _, name := range []string{"generated values", "chosen values", "behind a dead waiter"} {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, s *site) {
				holder := harness.Acquire(t, s.Another(t).Manager, "key", maxTTL)
				var waiters []*redislock.Lock
				for i := range 6 {
					var opts []redislock.LockOption
					if name == "chosen values" {
						opts = append(opts, redislock.WithValue(strconv.Itoa(i)))
					}
					waiters = append(waiters, s.Manager.Lock(ctx, "key", maxTTL, opts...))
				}
				acquires := s.countAcquires()
				for _, next := range waiters {
					if name == "behind a dead waiter" {
						dead := protocol.Member{Manager: "dead", TTL: maxTTL, Seq: 2, Value: "dead"}
						require.NoError(t, s.Client.ZAdd(ctx, protocol.QueueOf("key"), redis.Z{Score: 1, Member: dead.String()}).Err())
					}
					require.NoError(t, holder.Unlock())
					require.NoError(t, next.Wait().Err)
					holder = next
				}
				require.Zero(t, acquires.Load())
			})
		})
	}
}

func TestUnguardedHolderHandsOverWithoutReadingTheMarker(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		holder := harness.Acquire(t, s.unguarded, "key", maxTTL)
		waiter := s.Manager.Lock(ctx, "key", maxTTL)
		acquires := s.countAcquires()
		require.NoError(t, holder.Unlock())
		require.NoError(t, waiter.Wait().Err)
		require.EqualValues(t, 1, acquires.Load(), "the confirmation")
	})
}

func TestGuardedWaitersLeaveTheQueue(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		harness.Acquire(t, s.unguarded, "key", maxTTL)
		waiting, giveUp := context.WithCancel(ctx)
		for range 10 { // enough for join.lua
			s.Manager.Lock(waiting, "key", maxTTL)
		}
		time.Sleep(time.Second)
		require.Equal(t, 10, harness.Waiters(t, s.Client, "key"))
		giveUp()
		time.Sleep(time.Second)
		require.Zero(t, harness.Waiters(t, s.Client, "key"))
	})
}

// The holder's guard is shorter, so its pause is over.
func TestWaiterJudgesAGrantByItsOwnMaxTTL(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		lost := s.flush()
		s.Own = append(s.Own, redislock.WithRestartGuard(time.Second))
		holder := harness.Acquire(t, s.Another(t).Manager, "key", time.Second)
		waiter := s.Manager.Lock(ctx, "key", maxTTL)
		synctest.Wait()
		require.NoError(t, holder.Unlock())
		s.requireHeldBack(waiter, lost, maxTTL)
	})
}

// Neither manager has noticed the loss when the release runs.
func TestHandoverAfterAnUnnoticedLossIsHeldBack(t *testing.T) {
	for name, lose := range map[string]func(*site){
		"another replication id": func(s *site) { s.failOver() },
		"no marker":              func(s *site) { s.Server.Del(protocol.HistoryKey) },
	} {
		t.Run(name, func(t *testing.T) {
			onSite(t, func(t *testing.T, s *site) {
				holder := harness.Acquire(t, s.Another(t).Manager, "key", maxTTL)
				waiter := s.Manager.Lock(ctx, "key", maxTTL)
				synctest.Wait()
				lose(s)
				lost := time.Now()
				require.NoError(t, holder.Unlock())
				s.requireHeldBack(waiter, lost, maxTTL)
			})
		})
	}
}

func TestHandoverSurvivesAFailedInfo(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		holder := harness.Acquire(t, s.Another(t).Manager, "key", maxTTL)
		waiter := s.Manager.Lock(ctx, "key", maxTTL)
		acquires, failure := s.countAcquires(), "NOPERM no INFO"
		s.onInfo.Store(&failure)
		require.NoError(t, holder.Unlock())
		require.NoError(t, waiter.Wait().Err)
		require.EqualValues(t, 1, acquires.Load(), "the confirmation")
	})
}

// A grant of the old master arrives when the waiter's manager already knows the new one.
func TestGrantFromBeforeAKnownLossIsHeldBack(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		holder := harness.Acquire(t, s.Another(t).Manager, "key", maxTTL)
		waiter := s.Manager.Lock(ctx, "key", maxTTL)
		synctest.Wait()
		deliver := s.holdGrant()
		require.NoError(t, holder.Unlock())
		lost := s.failOver("key")
		_, err := s.Manager.TryLock(ctx, "another", maxTTL)
		requireGuardError(t, err)
		deliver()
		s.requireHeldBack(waiter, lost, maxTTL)
	})
}

func TestGrantThatStalledThroughAFlushIsHeldBack(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		holder := harness.Acquire(t, s.Another(t).Manager, "key", maxTTL)
		waiter := s.Manager.Lock(ctx, "key", maxTTL)
		synctest.Wait()
		deliver := s.holdGrant()
		require.NoError(t, holder.Unlock())
		lost := s.flush()
		time.Sleep(15 * time.Millisecond) // less than the waiter's first recheck
		deliver()
		s.requireHeldBack(waiter, lost, maxTTL)
	})
}

// Only a request shows that a plain address still leads to the master that has sent the grant.
func TestGrantIsConfirmedASecondAfterTheLastCheck(t *testing.T) {
	for wait, confirmations := range map[time.Duration]int32{900 * time.Millisecond: 0, 3500 * time.Millisecond: 1} {
		onSite(t, func(t *testing.T, s *site) {
			s.Server.Server().SetPreHook(func(c *server.Peer, command string, args ...string) bool {
				if command != "CONFIG" {
					return s.answerInfo(c, command, args...)
				}
				c.WriteStrings([]string{"notify-keyspace-events", "Kgxe"}) // without events, a waiter checks every second
				return true
			})
			holder := harness.Acquire(t, s.Another(t).Manager, "key", maxTTL)
			waiter := s.Manager.Lock(ctx, "key", maxTTL)
			time.Sleep(wait)
			acquires := s.countAcquires()
			require.NoError(t, holder.Unlock())
			require.NoError(t, waiter.Wait().Err)
			require.Equal(t, confirmations, acquires.Load(), "after %v", wait)
		})
	}
}

// The holder's client has not heard of the failover, and the old master still takes its release.
func TestOldMastersGrantIsHeldBackOnceTheClientHasMoved(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	t.Run("failover client", func(t *testing.T) { requireOldMastersGrantHeldBack(t, redis.NewFailoverClient) })
	t.Run("failover cluster client", func(t *testing.T) { requireOldMastersGrantHeldBack(t, redis.NewFailoverClusterClient) })
}

func requireOldMastersGrantHeldBack[C redis.UniversalClient](t *testing.T, newClient func(*redis.FailoverOptions) C) {
	s := patientSentinel(t)
	connect := func(sentinel string) C {
		client := newClient(&redis.FailoverOptions{MasterName: s.Name, SentinelAddrs: []string{sentinel}})
		t.Cleanup(func() { _ = client.Close() })
		return client
	}
	news := redistest.StartProxy(t, s.Addrs()[0])
	old, following := connect(news.Addr), connect(s.Addrs()[0])
	defer news.Cut()
	holder := harness.Acquire(t, pastThePause(t, old, protocol.HistoryKey), "key", time.Hour)
	waiter := harness.NewManager(t, following, longGuard...).Lock(ctx, "key", time.Hour)
	harness.AwaitWaiters(t, following, "key", 1)
	sentinel := redis.NewSentinelClient(&redis.Options{Addr: s.Addrs()[0]})
	defer sentinel.Close()
	const runID = `return string.match(redis.call('INFO', 'server'), 'run_id:%x+')` // a script goes to its key's master
	oldID := old.Eval(ctx, runID, []string{"key"}).Val()
	news.Abandon()
	harness.Eventually(t, "the failover begins", func() bool { return sentinel.Failover(ctx, s.Name).Err() == nil })
	harness.Eventually(t, "the client has moved", func() bool {
		id := following.Eval(ctx, runID, []string{"key"}).Val()
		return id != nil && id != oldID
	})
	time.Sleep(20 * time.Millisecond) // go-redis closes one pool after the other
	_ = holder.Unlock()               // on a busy machine, the old master may be a replica by now
	require.Never(t, func() bool { return waiter.Token() != 0 }, 300*time.Millisecond, 10*time.Millisecond)
}

// patientSentinel starts a sentinel that neither begins a failover nor aborts one because a busy machine stalls a server.
func patientSentinel(t *testing.T) *redistest.Sentinels {
	s := redistest.StartPatientSentinels(t, 1, 1)
	sentinel := s.Node(s.Sentinels.Sentinels[0])
	require.NoError(t, sentinel.Do(ctx, "sentinel", "set", s.Name, "failover-timeout", 60000).Err())
	return s
}

// holdGrant holds up the grant message that has the marker's age.
func (s *site) holdGrant() (deliver func()) {
	held := make(chan []string, 1)
	s.Server.Server().SetPreHook(func(c *server.Peer, command string, args ...string) bool {
		if command != "PUBLISH" || !strings.HasPrefix(args[1], "aged ") {
			return s.answerInfo(c, command, args...)
		}
		held <- args
		c.WriteInt(1)
		return true
	})
	return func() {
		require.Len(s.t, held, 1)
		args := <-held
		s.Server.Publish(args[0], args[1])
	}
}

// The holder has a direct connection, so its grant has the marker's age.
func TestWaiterBehindAProxyIsRefusedDespiteItsGrant(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	s := redistest.Start(t)
	direct := s.Client(nil)
	holder := harness.Acquire(t, pastThePause(t, direct, protocol.HistoryKey), "key", time.Hour)
	m := harness.NewManager(t, s.Client(harness.Without("info", "hello").On), longGuard...)
	waiter := m.Lock(ctx, "key", time.Hour)
	harness.AwaitWaiters(t, direct, "key", 1)
	require.NoError(t, holder.Unlock())
	require.ErrorContains(t, waiter.Wait().Err, "not to a proxy")
}

func TestHandoverNeedsNoConfirmationOnRealServers(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	t.Run("one server", func(t *testing.T) {
		requireUnconfirmedHandover(t, redistest.Start(t).Client(nil), protocol.HistoryKey)
	})
	t.Run("Sentinel", func(t *testing.T) {
		requireUnconfirmedHandover(t, patientSentinel(t).Client(nil), protocol.HistoryKey)
	})
	t.Run("cluster", func(t *testing.T) {
		client := redistest.StartCluster(t, 1, 0).Client(nil)
		require.NoError(t, client.Set(ctx, protocol.SweepKey, "another manager", 0).Err()) // saves the time of a sweep
		requireUnconfirmedHandover(t, client, protocol.History{Tag: protocol.SlotTag(protocol.SlotOf("key"))}.Marker())
	})
}

// requireUnconfirmedHandover checks that a waiter has the token of its grant message. A confirmation would draw another.
func requireUnconfirmedHandover(t *testing.T, client redis.UniversalClient, marker string) {
	first, second := pastThePause(t, client, marker), harness.NewManager(t, client, longGuard...)
	fence := strings.Replace(marker, protocol.HistoryKey, protocol.FenceKey, 1)
	ahead := time.Now().Add(time.Hour).UnixMicro() // so that tokens count up, instead of following the clock
	require.NoError(t, client.Set(ctx, fence, ahead, time.Hour).Err())
	harness.Eventually(t, "a handover draws one token", func() bool { // a routine recheck may cross the grant
		holder := harness.Acquire(t, first, "key", time.Hour)
		waiter := second.Lock(ctx, "key", time.Hour)
		harness.AwaitWaiters(t, client, "key", 1)
		last, err := client.Get(ctx, fence).Int64()
		require.NoError(t, err)
		require.NoError(t, holder.Unlock())
		harness.Serve(t, waiter)
		return waiter.Token() == last+1
	})
}

var longGuard = []redislock.Option{redislock.WithRestartGuard(time.Hour), redislock.WithLogger(slog.New(slog.DiscardHandler))}

// pastThePause backdates a marker, and returns a manager with the long guard.
func pastThePause(t *testing.T, client redis.UniversalClient, marker string) *redislock.LockManager {
	harness.BackdateMarker(t, client, marker)
	return harness.NewManager(t, client, longGuard...)
}
