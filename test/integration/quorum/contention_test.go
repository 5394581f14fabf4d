package quorum

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestQuorumServesLocalCallersInFIFOOrder(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	m := ns.Manager()
	holder := harness.Acquire(t, m, "key", time.Minute)
	served := &harness.Turns{T: t}
	for i := range 50 {
		served.Add(i, m.Lock(ctx, "key", time.Minute))
	}
	require.NoError(t, holder.Unlock())
	served.RequireInOrder()
	ns.RequireClean("key")
}

// With several managers and many callers, there is at most one holder at a time, tokens rise, and nobody starves, even
// with one node down.
func TestQuorumManagersExcludeEachOther(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	for name, fault := range map[string]func(*harness.Nodes){
		"all nodes": func(*harness.Nodes) {},
		"one gone":  func(ns *harness.Nodes) { ns.Kill(1) },
		"one frozen": func(ns *harness.Nodes) {
			ns.Servers[1].Freeze()
			ns.T.Cleanup(ns.Servers[1].Thaw)
		},
	} {
		t.Run(name, func(t *testing.T) {
			const managers, callers, rounds = 3, 4, 8
			ns := harness.StartNodes(t, 3)
			var all []*redislock.LockManager
			for range managers {
				all = append(all, ns.Manager())
			}
			fault(ns)
			var inside atomic.Int32
			var last atomic.Int64
			var wg sync.WaitGroup
			for _, m := range all {
				for range callers {
					wg.Go(func() {
						for range rounds {
							l := m.Lock(ctx, "key", 10*time.Second)
							r := l.Wait()
							if r.Err != nil {
								t.Error(r.Err)
								return
							}
							if inside.Add(1) != 1 {
								t.Error("two holders at once")
							}
							if last.Swap(r.Token) >= r.Token {
								t.Error("token does not rise")
							}
							inside.Add(-1)
							if err := l.Unlock(); err != nil {
								t.Error(err)
							}
						}
					})
				}
			}
			harness.Finish(t, &wg)
			if name == "one frozen" {
				ns.Servers[1].Thaw()
			}
			harness.Eventually(t, "nothing is left", func() bool {
				for i, c := range ns.Direct {
					if !ns.Gone[i] && c.Exists(ctx, "key").Val() != 0 {
						return false
					}
				}
				return true
			})
		})
	}
}

// A process that takes the lock repeatedly does not starve other processes.
func TestQuorumNobodyStarves(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	greedy, modest := ns.Manager(), ns.Manager()
	var stop atomic.Bool
	var wg sync.WaitGroup
	for range 3 {
		wg.Go(func() {
			for !stop.Load() {
				l := greedy.Lock(ctx, "key", time.Minute)
				if r := l.Wait(); r.Err != nil {
					t.Error(r.Err)
				} else if err := l.Unlock(); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for range 10 {
		harness.Serve(t, modest.Lock(ctx, "key", time.Minute))
	}
	stop.Store(true)
	harness.Finish(t, &wg)
}

// G22: without the restart guard, a node that restarts empty gives a second holder a majority. With the guard, the node does
// not vote until the first holder's lease is over.
func TestQuorumRestartGuard(t *testing.T) {
	harness.Parallel(t)
	for longest := 2 * time.Second; !triesRestartGuard(t, longest); longest *= 2 {
		require.Less(t, longest, harness.Patience/2, "not even with a long guard")
	}
}

// triesRestartGuard returns false if the machine was too slow for a guard of that length.
func triesRestartGuard(t *testing.T, longest time.Duration) bool {
	began := time.Now()
	tooSlow := func() bool { return time.Since(began) > longest/3 } // a vote waits a third of the TTL
	ns := harness.StartNodes(t, 3)
	guarded := ns.Manager(redislock.WithRestartGuard(longest))
	_, err := guarded.TryLock(ctx, "key", longest)
	if refusal := fmt.Sprint(err); tooSlow() && (!strings.Contains(refusal, "0 of 3") || !strings.Contains(refusal, "no vote before")) {
		return false
	}
	require.ErrorContains(t, err, "0 of 3 nodes answered")
	require.ErrorContains(t, err, "no vote before "+longest.String())
	require.ErrorIs(t, err, redislock.ErrUnavailable)
	var pause *redislock.PauseError
	require.ErrorAs(t, err, &pause)
	require.Positive(t, pause.RetryAfter())
	for _, c := range ns.Direct {
		require.Zero(t, c.Exists(ctx, "key").Val())
	}
	harness.Eventually(t, "the nodes are old enough", func() bool {
		l, err := guarded.TryLock(ctx, "key", longest)
		return err == nil && l.Unlock() == nil
	})

	open := ns.Manager()
	ns.Kill(2)
	for _, restarted := range []struct {
		other *redislock.LockManager
		gets  bool
	}{{guarded, false}, {open, true}} {
		holder := ns.Manager()
		l := harness.Acquire(t, holder, "key", time.Minute) // long enough to outlast a slow restart
		harness.Eventually(t, "both have it", func() bool { return ns.Holders("key", l.Value()) == 2 })
		require.NoError(t, holder.Close()) // otherwise the manager would restore the lock on each node
		began = time.Now()
		ns.Servers[0].Kill()
		ns.Servers[0].Run()
		_, err := restarted.other.TryLock(ctx, "key", longest)
		require.Error(t, err, "the other live node has it")
		// Restart the second node too, so that no node has the lock.
		ns.Servers[1].Kill()
		ns.Servers[1].Run()
		other, err := restarted.other.TryLock(ctx, "key", longest)
		if restarted.gets != (err == nil) && tooSlow() {
			return false
		}
		require.Equal(t, restarted.gets, err == nil, "%v", err)
		if err == nil {
			require.Greater(t, other.Token(), l.Token())
			require.NoError(t, other.Unlock())
		}
		_ = l.Unlock()
		harness.Eventually(t, "all releases are answered or given up", inside.Of(holder).Idle)
		if !restarted.gets {
			harness.Eventually(t, "the nodes are old enough again", func() bool {
				l, err := guarded.TryLock(ctx, "key", longest)
				return err == nil && l.Unlock() == nil
			})
		}
	}
	return true
}

// Bounds the commands that a release causes while many managers wait for the key, and the commands of waiting itself.
func TestQuorumWaitersCauseNoHerd(t *testing.T) {
	t.Run("with events", func(t *testing.T) { waitWithoutAHerd(t, harness.WithEvents...) })
	t.Run("without events", func(t *testing.T) { waitWithoutAHerd(t) })
}

func waitWithoutAHerd(t *testing.T, args ...string) {
	harness.Parallel(t)
	const managers, releases = 8, 8
	ns := harness.StartNodes(t, 3, args...)
	commands := func() (n int64) {
		for i, s := range ns.Servers {
			n += s.Stat(ns.Direct[i], "total_commands_processed")
		}
		return n
	}
	holder := harness.Acquire(t, ns.Manager(), "key", time.Minute)
	locks := make(chan *redislock.Lock, managers)
	for range managers {
		l := ns.Manager().Lock(ctx, "key", time.Minute)
		go func() {
			if r := l.Wait(); r.Err != nil {
				t.Error(r.Err)
			}
			locks <- l
		}()
	}
	ns.AwaitSubscribers("key", managers)
	before, began := commands(), time.Now()
	time.Sleep(2 * time.Second) // measure the idle traffic
	idle := float64(commands()-before-9) / time.Since(began).Seconds()
	votes := 1 // a second
	if args == nil {
		votes = 12 // the holder has announced nothing yet
	}
	require.Less(t, idle, float64(managers*3*12*votes), "commands a second while %d managers wait", managers)

	before = commands()
	for range releases {
		require.NoError(t, holder.Unlock())
		holder = harness.Receive(t, locks)
	}
	t.Logf("%d managers wait: %.0f commands a second on 3 nodes", managers, idle)
	each := float64(commands()-before) / releases
	t.Logf("a release and the next acquisition: %.0f commands", each)
	require.Less(t, each, float64(40+managers*3*5*3), "each manager votes about once, or twice on a slow machine")
	require.NoError(t, holder.Unlock())
}

// A polling manager gets the lock as often as subscribed managers do, for any hold time. In fake time, only the random
// delays decide. A fair share is a quarter. The test ends when every manager has had more than a seventh of the locks,
// or after so many locks that falling short by chance has a probability below one in a billion.
func TestQuorumPollingManagerGetsAFairShare(t *testing.T) {
	harness.SkipIfShort(t)
	off := redislock.WithKeyspaceEvents(redislock.KeyspaceOff)
	for name, c := range map[string]struct {
		hold    time.Duration
		polling int // of four managers
	}{
		"not held":           {0, 1},
		"held for a while":   {20 * time.Millisecond, 1},
		"held for long":      {300 * time.Millisecond, 1},
		"most managers poll": {20 * time.Millisecond, 3},
	} {
		t.Run(name, func(t *testing.T) {
			const managers, most = 4, 500
			fewest := harness.Rounds(100)
			synctest.Test(t, func(t *testing.T) {
				ns := startBubbleNodes(t)
				defer ns.close()
				counts := make([]int, managers)
				total, done := 0, false
				enough := func(n int) bool { return n > total/7 }
				var mu sync.Mutex
				var wg sync.WaitGroup
				for i := range managers {
					var opts []redislock.Option
					if i < c.polling {
						opts = append(opts, off)
					}
					m := ns.manager(opts...)
					for range 2 {
						wg.Go(func() {
							for {
								l := m.Lock(ctx, "key", time.Minute)
								if !assert.NoError(t, l.Wait().Err) {
									return
								}
								time.Sleep(c.hold)
								mu.Lock()
								if !done { // later locks only drain the remaining waiters
									counts[i]++
									total++
									done = total >= fewest && enough(slices.Min(counts)) || total >= most
								}
								last := done
								mu.Unlock()
								if !assert.NoError(t, l.Unlock()) || last {
									return
								}
							}
						})
					}
				}
				wg.Wait()
				t.Log(counts)
				for i, n := range counts {
					assert.True(t, enough(n), "manager %d has had %d of %d", i, n, total)
				}
			})
		})
	}
}

// A polling manager with a local waiter behind its holder notices that other managers want the key, and yields to them.
func TestQuorumPollingManagerDoesNotStarveOthers(t *testing.T) {
	harness.SkipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		ns := startBubbleNodes(t)
		defer ns.close()
		m := ns.manager(redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
		var rounds atomic.Int64
		done := make(chan struct{})
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() {
				for rounds.Load() < 500 && !harness.IsClosed(done) {
					l := m.Lock(ctx, "key", time.Minute)
					if !assert.NoError(t, l.Wait().Err) {
						return
					}
					time.Sleep(300 * time.Millisecond)
					assert.NoError(t, l.Unlock())
					rounds.Add(1)
				}
			})
		}
		for range 4 { // one newcomer might win by chance
			time.Sleep(3 * time.Second) // until earlier rivals are forgotten
			before := rounds.Load()
			l := ns.manager().Lock(ctx, "key", time.Minute)
			require.NoError(t, l.Wait().Err)
			require.Less(t, rounds.Load()-before, int64(10), "locks granted before the newcomer's")
			require.NoError(t, l.Unlock())
		}
		close(done)
		wg.Wait()
	})
}

// Subscribed managers slow down for a polling manager, but not for a manager that is still subscribing.
func TestQuorumSubscribingManagerDoesNotCountAsPolling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ns := startBubbleNodes(t)
		defer ns.close()
		slowed := func() bool {
			return slices.ContainsFunc(ns.servers[:], func(s *miniredis.Miniredis) bool { return s.Exists("redislock:poll:key") })
		}
		locks := []*redislock.Lock{ns.manager().Lock(ctx, "key", time.Minute)}
		require.NoError(t, locks[0].Wait().Err)
		for range 3 {
			locks = append(locks, ns.manager().Lock(ctx, "key", time.Minute))
		}
		time.Sleep(100 * time.Millisecond)
		require.False(t, slowed())
		locks = append(locks, ns.manager(redislock.WithKeyspaceEvents(redislock.KeyspaceOff)).Lock(ctx, "key", time.Minute))
		time.Sleep(100 * time.Millisecond)
		require.True(t, slowed(), "no poll key: has its name changed?")
		for _, l := range locks {
			go func() {
				if assert.NoError(t, l.Wait().Err) {
					assert.NoError(t, l.Unlock())
				}
			}()
		}
		for _, l := range locks {
			<-l.Done()
		}
	})
}

// A manager receives release events once an ACL that denied its channels is corrected.
func TestQuorumResubscribesWhenTheACLAllowsChannels(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3, harness.WithEvents...)
	for _, c := range ns.Direct {
		require.NoError(t, c.Do(ctx, "acl", "setuser", "locker", "on", ">secret", "~*", "+@all", "resetchannels").Err())
	}
	var log harness.LogBuffer
	m := harness.NewQuorum(t, ns.Clients(func(_ int, o *redis.Options) {
		o.Username, o.Password = "locker", "secret"
	}), redislock.WithLogger(log.Logger()))
	ns.Set("key", "foreign", time.Hour, 0, 1, 2)
	l := m.Lock(ctx, "key", time.Minute)
	refusals := func() int { return strings.Count(log.String(), "may not be subscribed to") }
	harness.Eventually(t, "the refusal is logged", func() bool { return refusals() > 0 })
	require.Zero(t, inside.Of(m).Hears("key"))
	for _, c := range ns.Direct {
		require.NoError(t, c.Do(ctx, "acl", "setuser", "locker", "allchannels").Err())
	}
	harness.Eventually(t, "the manager is subscribed", func() bool { return inside.Of(m).Hears("key") == 3 })
	for _, c := range ns.Direct {
		require.NoError(t, c.Del(ctx, "key").Err())
	}
	harness.Serve(t, l)
	require.Equal(t, 1, refusals(), log.String())
}

// If the server's keyspace flags cannot be read, a node counts as subscribed only after its first event. Otherwise a
// waiter that gets no events would vote only once a second instead of polling.
func TestQuorumReliesOnEventsOnlyAfterTheFirstArrives(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	for _, c := range ns.Direct {
		require.NoError(t, c.Do(ctx, "acl", "setuser", "locker", "on", ">secret", "~*", "&*", "+@all", "-config").Err())
	}
	m := harness.NewQuorum(t, ns.Clients(func(_ int, o *redis.Options) { o.Username, o.Password = "locker", "secret" }))
	ns.Set("key", "foreign", time.Hour, 0, 1, 2)
	l := m.Lock(ctx, "key", time.Minute)
	for _, c := range ns.Direct {
		harness.Eventually(t, "subscribed", func() bool { return c.PubSubNumSub(ctx, "__keyspace@0__:key").Val()["__keyspace@0__:key"] == 1 })
	}
	require.Zero(t, inside.Of(m).Hears("key"))
	for i, c := range ns.Direct {
		require.NoError(t, c.ConfigSet(ctx, "notify-keyspace-events", "KEA").Err())
		harness.Eventually(t, "an event has come", func() bool {
			require.NoError(t, c.PExpire(ctx, "key", time.Hour).Err())
			return inside.Of(m).Hears("key") == i+1
		})
		require.NoError(t, c.Del(ctx, "key").Err())
	}
	harness.Serve(t, l)
}
