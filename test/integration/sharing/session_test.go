package sharing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// Sessions that wait for each other in a circle, through one process or several: the one that came last
// gives way in time, the error names all of them, and nobody else is disturbed.
func TestDeadlockIsFound(t *testing.T) {
	harness.SkipIfShort(t)
	for _, n := range []int{2, 3, 7} {
		for _, processes := range []int{1, n} {
			t.Run(fmt.Sprint(n, " in ", processes), func(t *testing.T) {
				harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
					managers := []*redislock.LockManager{b.Manager}
					for len(managers) < processes {
						managers = append(managers, b.Another(t).Manager)
					}
					key := func(i int) string { return fmt.Sprint("key", i%n) }
					var sessions []context.Context
					var first, second []*redislock.Lock
					for i := range n {
						m := managers[i%processes]
						s := m.Session(ctx)
						l, err := m.Acquire(s, key(i), time.Minute, redislock.WithAutoRenew(redislock.UntilUnlock))
						require.NoError(t, err)
						sessions, first = append(sessions, s), append(first, l)
					}
					time.Sleep(time.Second)
					for i := range n {
						second = append(second, managers[i%processes].Lock(sessions[i], key(i+1), time.Minute))
						time.Sleep(10 * time.Millisecond)
					}
					began := time.Now()
					victim := second[n-1]
					err := victim.Wait().Err
					require.ErrorIs(t, err, redislock.ErrDeadlock)
					require.Less(t, time.Since(began), 3*time.Second)
					var found *redislock.DeadlockError
					require.ErrorAs(t, err, &found)
					require.Len(t, found.Cycle, n)
					for i, edge := range found.Cycle {
						require.Equal(t, key(n+i), edge.Key)
						require.Equal(t, "me", edge.Holder.Owner)
						require.Equal(t, found.Cycle[(i+1)%n].Waiter.Owner, edge.Holder.Owner)
					}
					require.ErrorContains(t, err, `"me" waits for "key0", which "me" has`)
					time.Sleep(10 * time.Second)
					harness.RequireWaiting(t, second[:n-1]...)
					require.NoError(t, first[n-1].Unlock())
					for i := n - 2; i >= 0; i-- {
						require.NoError(t, second[i].Wait().Err)
						require.NoError(t, second[i].Unlock())
						require.NoError(t, first[i].Unlock())
					}
				})
			})
		}
	}
}

// Two sessions that have asked for the same keys before they had any may wait for each other as well, once
// each has got one.
func TestDeadlockOfSessionsThatInitiallyHeldNothing(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, other := b.Manager, b.Another(t).Manager
		renewed := redislock.WithAutoRenew(redislock.UntilUnlock)
		a, x := harness.Acquire(t, m, "a", time.Minute, renewed), harness.Acquire(t, m, "b", time.Minute, renewed)
		one, two := m.Session(ctx), other.Session(ctx)
		var locks []*redislock.Lock
		locks = append(locks, m.Lock(one, "a", time.Minute, renewed))
		synctest.Wait()
		locks = append(locks, other.Lock(two, "b", time.Minute, renewed))
		synctest.Wait()
		locks = append(locks, m.Lock(one, "b", time.Minute, renewed), other.Lock(two, "a", time.Minute, renewed))
		time.Sleep(time.Second)
		require.NoError(t, a.Unlock())
		require.NoError(t, x.Unlock())
		require.NoError(t, locks[0].Wait().Err)
		require.NoError(t, locks[1].Wait().Err)
		time.Sleep(time.Minute)
		failed := 0
		for _, l := range locks[2:] {
			if harness.IsClosed(l.Settled()) {
				require.ErrorIs(t, l.Wait().Err, redislock.ErrDeadlock)
				failed++
			}
		}
		require.Equal(t, 1, failed)
	})
}

// The jobs of a leader run side by side, so one that waits for another does not wait for itself.
func TestJobsOfALeaderAreNoDeadlock(t *testing.T) {
	harness.SkipIfShort(t)
	for name, jobOf := range map[string]func(*testing.T, *redislock.Elector) context.Context{
		"Elector.Context": func(_ *testing.T, e *redislock.Elector) context.Context {
			job, _, _ := e.Context()
			return job
		},
		"Lock.Context": func(t *testing.T, e *redislock.Elector) context.Context {
			term, _, _ := e.Context()
			return harness.InsideOf(t, redislock.FromContext(term))
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				m := b.Manager
				e := m.Elector("leader", time.Hour)
				go func() { _ = e.Run(t.Context()) }()
				synctest.Wait()
				one, two := jobOf(t, e), jobOf(t, e)
				require.ErrorIs(t, m.Lock(one, "leader", time.Hour).Wait().Err, redislock.ErrReentrant)
				require.NoError(t, m.Lock(one, "a", time.Hour).Wait().Err)
				require.NoError(t, m.Lock(two, "b", time.Hour).Wait().Err)
				waits := m.Lock(two, "a", time.Hour)
				time.Sleep(time.Minute)
				harness.RequireWaiting(t, waits)
				require.ErrorIs(t, m.Lock(one, "b", time.Hour).Wait().Err, redislock.ErrDeadlock, "now it is one")
			})
		})
	}
}

// Lead would campaign again after ErrDeadlock and keep its session's locks, so another call has to fail.
func TestCycleThatACampaignClosesEnds(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, other := b.Manager, b.Another(t).Manager
		a, leader := harness.Acquire(t, m, "a", time.Hour), harness.Acquire(t, other, "leader", time.Hour)
		waits := other.Lock(harness.InsideOf(t, leader), "a", time.Hour)
		time.Sleep(time.Minute)
		inside, led := harness.InsideOf(t, a), make(chan error, 1)
		go func() { led <- m.Lead(inside, "leader", time.Hour, func(context.Context) error { return nil }) }()
		time.Sleep(3 * time.Second)
		require.ErrorIs(t, waits.Err(), redislock.ErrDeadlock)
		require.NoError(t, leader.Unlock())
		require.NoError(t, <-led)
	})
}

// A session that waits for a long time, but not for itself, is left alone.
func TestNoFalseDeadlocks(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, other := b.Manager, b.Another(t).Manager
		one, two := m.Session(ctx), other.Session(ctx)
		renewed := redislock.WithAutoRenew(redislock.UntilUnlock)
		a, err := m.Acquire(one, "a", time.Minute, renewed)
		require.NoError(t, err)
		x, err := other.Acquire(two, "b", time.Minute, renewed)
		require.NoError(t, err)
		waits := m.Lock(one, "b", time.Minute)
		time.Sleep(10 * time.Minute)
		harness.RequireWaiting(t, waits) // two is at work

		beside := other.Lock(other.Session(two), "a", time.Minute) // for which two does not wait
		time.Sleep(10 * time.Minute)
		harness.RequireWaiting(t, waits, beside)

		// Two calls at a time are no single flow of work.
		neighbour := harness.Acquire(t, m, "c", time.Minute, renewed)
		both := []*redislock.Lock{other.Lock(two, "c", time.Minute), other.Lock(two, "a", time.Minute)}
		time.Sleep(10 * time.Minute)
		harness.RequireWaiting(t, both...)
		require.NoError(t, neighbour.Unlock())
		require.NoError(t, both[0].Wait().Err)
		require.ErrorIs(t, both[1].Wait().Err, redislock.ErrDeadlock, "now it is one")
		require.NoError(t, a.Unlock())
		require.NoError(t, beside.Wait().Err)
		require.NoError(t, x.Unlock())
		require.NoError(t, waits.Wait().Err)
	})
}

// A try that Redis is slow to answer waits for no holder, so it closes no circle.
func TestSlowTryLockIsNotADeadlock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, other := b.Manager, b.Another(t).Manager
		one, two := m.Session(ctx), other.Session(ctx)
		a, err := m.Acquire(one, "a", time.Minute)
		require.NoError(t, err)
		_, err = other.Acquire(two, "b", time.Minute)
		require.NoError(t, err)
		b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if slices.ContainsFunc(cmds, func(cmd redis.Cmder) bool { return slices.Contains(cmd.Args(), "b") }) {
				harness.AsIfWritten(cmds)
				time.Sleep(2 * time.Second)
			}
			return next(ctx, cmds)
		}))
		time.Sleep(time.Second)
		tried := make(chan error, 1)
		go func() {
			_, err := m.TryLock(one, "b", time.Minute)
			tried <- err
		}()
		time.Sleep(10 * time.Millisecond)
		waits := other.Lock(two, "a", time.Minute)
		require.ErrorIs(t, <-tried, redislock.ErrNotAcquired)
		require.NoError(t, a.Unlock())
		require.NoError(t, waits.Wait().Err)
	})
}

// One leaves off waiting, and another begins to, while it is looked who waits for whom: each link of a circle
// is there, and never all of them.
func TestNonSimultaneousWaitsAreNotADeadlock(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		renewed := redislock.WithAutoRenew(redislock.UntilUnlock)
		var managers [3]*redislock.LockManager
		var sessions [3]context.Context
		way := 50 * time.Millisecond
		for i := range managers {
			other := b.AnotherAt(t, way)
			defer other.Delay.Store(0)
			managers[i] = other.Manager
		}
		for leaves := time.Second; leaves < 1500*time.Millisecond; leaves += time.Second / 2 / time.Duration(harness.Rounds(20)) {
			var held [3]*redislock.Lock
			for i, m := range managers {
				sessions[i] = m.Session(ctx)
				held[i] = m.Lock(sessions[i], fmt.Sprint("key", i), time.Minute, renewed)
				require.NoError(t, held[i].Wait().Err)
			}
			short, cancel := context.WithCancel(sessions[1])
			second := managers[1].Lock(short, "key2", time.Minute)
			time.Sleep(time.Minute + 100*time.Millisecond) // its own looks are rare by now
			first := managers[0].Lock(sessions[0], "key1", time.Minute)
			time.Sleep(leaves)
			cancel()
			require.Error(t, second.Wait().Err)
			third := managers[2].Lock(sessions[2], "key0", time.Minute)
			time.Sleep(time.Minute)
			harness.RequireWaiting(t, first, third)
			require.NoError(t, held[0].Unlock())
			require.NoError(t, third.Wait().Err)
			require.NoError(t, held[1].Unlock())
			require.NoError(t, first.Wait().Err)
			for _, l := range []*redislock.Lock{first, third, held[2]} {
				require.NoError(t, l.Unlock())
			}
		}
	})
}

// Locks of several keys, readers and Do can be part of a circle as well.
func TestDeadlockAcrossAllLockModes(t *testing.T) {
	renewed := redislock.WithAutoRenew(redislock.UntilUnlock)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		reading := b.Manager.Session(ctx)
		reader, err := b.Manager.RLock(reading, "doc", time.Minute, renewed), error(nil)
		require.NoError(t, reader.Wait().Err)
		done := make(chan error, 1)
		go func() {
			done <- other.Do(ctx, "index", time.Minute, func(ctx context.Context) error {
				time.Sleep(time.Second)
				l, err := other.Acquire(ctx, "doc", time.Minute)
				if err == nil {
					err = l.Unlock()
				}
				return err
			}, renewed)
		}()
		synctest.Wait()
		_, err = b.Manager.Acquire(reading, "index", time.Minute)
		require.NoError(t, err, "the other came last")
		require.ErrorIs(t, <-done, redislock.ErrDeadlock)
	})
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t).Manager
		s := b.Manager.Session(ctx)
		last, err := b.Manager.Acquire(s, "z", time.Minute, renewed)
		require.NoError(t, err)
		all := other.LockAll(ctx, []string{"z", "a"}, time.Minute)
		time.Sleep(time.Second)
		_, err = b.Manager.Acquire(s, "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrDeadlock)
		require.NoError(t, last.Unlock())
		require.NoError(t, all.Wait().Err)
		require.NoError(t, all.Unlock())
	})
}

// A caller that asks for a key held by its own session is told at once, unless it says that this is intended.
func TestSessionDoesNotWaitForItself(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, s := b.Manager, b.Manager.Session(ctx)
		l, err := m.Acquire(s, "key", time.Minute)
		require.NoError(t, err)
		_, err = m.Acquire(s, "key", time.Minute)
		require.ErrorIs(t, err, redislock.ErrReentrant)
		_, err = m.TryLock(s, "key", time.Minute)
		require.ErrorIs(t, err, redislock.ErrReentrant)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.ErrorIs(t, m.LockAll(s, []string{"a", "key"}, time.Minute).Wait().Err, redislock.ErrReentrant)
		other := m.Lock(m.Session(s), "key", time.Minute)
		synctest.Wait()
		harness.RequireWaiting(t, other)
		require.NoError(t, l.Unlock())
		require.NoError(t, other.Wait().Err)
		require.NoError(t, other.Unlock())
	})
}

// A lock that is entered again is one lock, with one token, until everybody has unlocked it.
func TestReentry(t *testing.T) {
	again := redislock.WithReentry()
	for _, order := range [][]int{{2, 1, 0}, {0, 1, 2}, {1, 0, 2}} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			m, s := b.Manager, b.Manager.Session(ctx)
			var locks []*redislock.Lock
			for range 3 {
				l, err := m.Acquire(s, "key", time.Minute, again)
				require.NoError(t, err)
				require.NoError(t, l.Err())
				locks = append(locks, l)
				require.Equal(t, locks[0].Token(), l.Token())
			}
			other := b.Another(t).Manager.Lock(ctx, "key", time.Minute)
			synctest.Wait()
			for i, n := range order {
				harness.RequireWaiting(t, other)
				require.False(t, harness.IsClosed(locks[n].Done()))
				require.NoError(t, locks[n].Unlock())
				require.True(t, harness.IsClosed(locks[n].Done()))
				require.ErrorIs(t, locks[n].Err(), redislock.ErrReleased)
				require.ErrorIs(t, locks[n].Unlock(), redislock.ErrNotHeld)
				require.ErrorIs(t, locks[n].Extend(ctx, time.Hour), redislock.ErrNotHeld)
				for _, rest := range order[i+1:] {
					require.NoError(t, locks[rest].Err())
				}
			}
			require.NoError(t, other.Wait().Err)
			require.Zero(t, m.Stats().Held)
			require.EqualValues(t, 3, m.Stats().Released)
		})
	}
}

// Its lease becomes longer where that is wanted, never shorter, and a loss is everybody's.
func TestLeaseOfAReenteredLock(t *testing.T) {
	harness.SkipIfShort(t)
	again := redislock.WithReentry()
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, s := b.Manager, b.Manager.Session(ctx)
		outer, err := m.Acquire(s, "key", 10*time.Second)
		require.NoError(t, err)
		inner, err := m.TryLock(s, "key", time.Minute, again)
		require.NoError(t, err)
		require.Greater(t, time.Until(inner.ValidUntil()), 59*time.Second)
		require.Equal(t, inner.ValidUntil(), outer.ValidUntil())
		short, err := m.TryLock(s, "key", time.Second, again)
		require.NoError(t, err)
		require.Equal(t, inner.ValidUntil(), short.ValidUntil())
		require.NoError(t, outer.Unlock())
		renewed, err := m.Acquire(s, "key", time.Minute, again, redislock.WithAutoRenew(redislock.UntilUnlock))
		require.NoError(t, err)
		time.Sleep(time.Hour)
		require.NoError(t, inner.Err())
		require.NoError(t, renewed.Unlock())
		time.Sleep(2 * time.Minute)
		require.ErrorIs(t, inner.Err(), redislock.ErrLost)
		require.ErrorIs(t, short.Err(), redislock.ErrLost)
		require.ErrorIs(t, outer.Err(), redislock.ErrReleased)

		outer, err = m.Acquire(s, "key", 10*time.Second)
		require.NoError(t, err)
		b.Server.Del("key")
		_, err = m.Acquire(s, "key", time.Minute, again)
		require.ErrorIs(t, err, redislock.ErrLost, "it is not acquired anew")
		require.ErrorIs(t, outer.Err(), redislock.ErrLost)
	})
}

// Do within Do on the same key, by a library that knows nothing of its caller.
func TestDoWithinDo(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		ran := 0
		var work func(ctx context.Context) error
		work = func(ctx context.Context) error {
			if ran++; ran == 5 {
				return errors.New("enough")
			}
			return b.Manager.Do(ctx, "key", time.Minute, work, redislock.WithReentry())
		}
		require.ErrorContains(t, work(ctx), "enough")
		require.Equal(t, 5, ran)
		require.Zero(t, b.Manager.Stats().Held)
		l, err := b.Another(t).Manager.TryLock(ctx, "key", time.Minute)
		require.NoError(t, err)
		require.NoError(t, l.Unlock())
	})
}
