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
	"github.com/redislock/redislock/internal/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestQuorumServesOneManagersCallersInTheirOrder(t *testing.T) {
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

// Several managers with many callers each, with all nodes and with one gone: at
// most one holder at a time, tokens that rise, and nobody who starves.
func TestQuorumManagersExcludeEachOther(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	for name, hurt := range map[string]func(*harness.Nodes){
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
			hurt(ns)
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

// A process that takes the lock again and again does not keep others from it.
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

// Without the guard a node that was restarted empty helps a second holder to a
// majority; with it, it does not vote until the first one's lease is over.
func TestQuorumRestartGuard(t *testing.T) {
	harness.Parallel(t)
	for longest := 2 * time.Second; !triesRestartGuard(t, longest); longest *= 2 {
		require.Less(t, longest, harness.Patience/2, "not even with a long guard")
	}
}

// triesRestartGuard returns false if the machine was too slow for a guard of that length.
func triesRestartGuard(t *testing.T, longest time.Duration) bool {
	began := time.Now()
	tooSlow := func() bool { return time.Since(began) > longest/3 } // the time that a vote has
	ns := harness.StartNodes(t, 3)
	guarded := ns.Manager(redislock.WithRestartGuard(longest))
	_, err := guarded.TryLock(ctx, "key", longest)
	if refusal := fmt.Sprint(err); tooSlow() && (!strings.Contains(refusal, "0 of 3") || !strings.Contains(refusal, "no vote before")) {
		return false
	}
	require.ErrorContains(t, err, "0 of 3 nodes answered")
	require.ErrorContains(t, err, "no vote before "+longest.String())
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
		l := harness.Acquire(t, holder, "key", time.Minute) // so that no slow restart outlasts it
		harness.Eventually(t, "both have it", func() bool { return ns.Holders("key", l.Value()) == 2 })
		require.NoError(t, holder.Close()) // or it would bring the lock back to each node
		began = time.Now()
		ns.Servers[0].Kill()
		ns.Servers[0].Run()
		_, err := restarted.other.TryLock(ctx, "key", longest)
		require.Error(t, err, "the other live node has it")
		// Then that one is gone, and the one that had no vote is back, empty.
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

// What a release costs the servers while many managers wait for the key, and what
// waiting itself costs.
func TestQuorumWaitersAreNoHerd(t *testing.T) {
	harness.Parallel(t)
	const managers, releases = 8, 8
	ns := harness.StartNodes(t, 3)
	commands := func() (n int64) {
		for i, s := range ns.Servers {
			n += s.Stat(ns.Direct[i], "total_commands_processed")
		}
		return n
	}
	holder := harness.Acquire(t, ns.Manager(), "key", time.Minute)
	var all []*redislock.LockManager
	locks := make(chan *redislock.Lock, managers)
	for range managers {
		m := ns.Manager()
		all = append(all, m)
		l := m.Lock(ctx, "key", time.Minute)
		go func() {
			if r := l.Wait(); r.Err != nil {
				t.Error(r.Err)
			}
			locks <- l
		}()
	}
	for _, m := range all {
		harness.Eventually(t, "all hear events", func() bool { return inside.Of(m).Hears("key") == 3 })
	}
	before, began := commands(), time.Now()
	time.Sleep(2 * time.Second) // what is measured is what nobody announces
	idle := float64(commands()-before-9) / time.Since(began).Seconds()
	require.Less(t, idle, float64(managers*3*12), "commands a second while %d managers wait", managers)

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

// A manager that hears of no release gets as many locks as each of those that do, however long they are held: in fake
// time, where nothing but the random delays decides. The locks go on until every manager has had more than a seventh of
// them, where a quarter is its share, or until there have been so many that chance alone leaves nobody so far behind,
// not once in a billion runs.
func TestQuorumWhoHearsOfNoReleaseHasItsShare(t *testing.T) {
	harness.SkipIfShort(t)
	off := redislock.WithKeyspaceEvents(redislock.KeyspaceOff)
	for name, c := range map[string]struct {
		hold time.Duration
		deaf int // of four managers
	}{
		"not held":          {0, 1},
		"held for a while":  {20 * time.Millisecond, 1},
		"held for long":     {300 * time.Millisecond, 1},
		"most hear of none": {20 * time.Millisecond, 3},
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
					if i < c.deaf {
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
								if !done { // what follows is only of those who still wait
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

// A manager that hears of no release, and has another caller who waits while it holds,
// sees that others want the key: it does not go round among its own callers.
func TestQuorumWhoHearsOfNoReleaseKeepsNoKeyForHimself(t *testing.T) {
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
		for range 4 { // as chance may help some
			time.Sleep(3 * time.Second) // until those who came before are forgotten
			before := rounds.Load()
			l := ns.manager().Lock(ctx, "key", time.Minute)
			require.NoError(t, l.Wait().Err)
			require.Less(t, rounds.Load()-before, int64(10), "locks of others before the one who came had its")
			require.NoError(t, l.Unlock())
		}
		close(done)
		wg.Wait()
	})
}

// Those who hear of releases are slowed down for the sake of one who does not, and not
// while a subscription is only just being made.
func TestQuorumNobodyIsSlowedDownWhileSubscriptionsAreMade(t *testing.T) {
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
		require.True(t, slowed(), "the key that says so has another name now")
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

// A manager whose channels were forbidden for a while hears of releases afterwards.
func TestQuorumHearsEventsThatArePermittedLater(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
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
	harness.Eventually(t, "events are heard", func() bool { return inside.Of(m).Hears("key") == 3 })
	for _, c := range ns.Direct {
		require.NoError(t, c.Del(ctx, "key").Err())
	}
	harness.Serve(t, l)
	require.Equal(t, 1, refusals(), log.String())
}

// Where nobody knows whether the flags are on, the first event tells, not that one may
// subscribe: else whoever hears nothing would ask once a second and wait for events.
func TestQuorumBelievesInEventsThatHaveCome(t *testing.T) {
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
