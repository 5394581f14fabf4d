package guard

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// This file tests the step between a caller's turn and its lock. WAIT is imitated.

// A waitingCall acquires "key".
type waitingCall func(context.Context, *redislock.LockManager, ...redislock.LockOption) (*redislock.Lock, error)

var waitingCalls = map[string]waitingCall{
	"lock": func(ctx context.Context, m *redislock.LockManager, opts ...redislock.LockOption) (*redislock.Lock, error) {
		return m.Acquire(ctx, "key", maxTTL, opts...)
	},
	"reader": func(ctx context.Context, m *redislock.LockManager, opts ...redislock.LockOption) (*redislock.Lock, error) {
		l := m.RLock(ctx, "key", maxTTL, opts...)
		return l, l.Wait().Err
	},
	"permit": func(ctx context.Context, m *redislock.LockManager, opts ...redislock.LockOption) (*redislock.Lock, error) {
		return m.Semaphore("key", 1).Acquire(ctx, 1, maxTTL, opts...)
	},
	"several keys": func(ctx context.Context, m *redislock.LockManager, opts ...redislock.LockOption) (*redislock.Lock, error) {
		l := m.LockAll(ctx, []string{"key", "own:" + rand.Text()}, maxTTL, opts...)
		return l, l.Wait().Err
	},
}

var (
	guardOnly = []redislock.Option{redislock.WithRestartGuard(maxTTL)}
	checklist = []redislock.Option{redislock.WithRestartGuard(maxTTL), redislock.WithReplicas(1, 500*time.Millisecond)}
)

// extraWait is how much longer than its WithWaitTimeout a call may take.
const extraWait = 100 * time.Millisecond

// A distance is the round trip to the master, and that from there to its replica.
type distance struct {
	master, replica time.Duration
	unconfirmed     bool          // WAIT counts no replica
	release         time.Duration // how long a script runs that releases keys
}

// managerAt returns the manager of another process, which has only the given options.
func (s *site) managerAt(d distance, opts []redislock.Option) *redislock.LockManager {
	s.Own = append([]redislock.Option{redislock.WithLogger(s.log.Logger())}, opts...)
	b := s.AnotherAt(s.t, d.master)
	b.AddHook(harness.ImitateWait(func() int64 {
		time.Sleep(d.replica)
		if d.unconfirmed {
			return 0
		}
		return 1
	}))
	b.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		for _, cmd := range cmds {
			if harness.IsRelease(cmd) {
				time.Sleep(d.release)
			}
		}
		return next(ctx, cmds)
	}))
	return b.Manager
}

func TestCrowdedKeyKeepsWorking(t *testing.T) {
	harness.SkipIfShort(t)
	near := distance{master: time.Millisecond, replica: time.Millisecond}
	farReplica := distance{master: time.Millisecond, replica: 20 * time.Millisecond}
	far := distance{master: 10 * time.Millisecond, replica: 10 * time.Millisecond}
	for _, row := range []struct {
		name  string
		opts  []redislock.Option
		at    distance
		share float64 // of the work that the key does when nobody gives up
	}{
		{"defaults, near", nil, near, 0.8},
		{"guard, near", guardOnly, near, 0.8},
		{"checklist, near", checklist, near, 0.8},
		{"checklist, far replica", checklist, farReplica, 0.8},
		// A far master also gives turns to waiters whose leaving is still on its way.
		{"defaults, far", nil, far, 0.6},
		{"guard, far", guardOnly, far, 0.6},
		{"checklist, far", checklist, far, 0.6},
	} {
		for kind, call := range waitingCalls {
			calls := []waitingCall{call}
			if kind == "reader" { // only writers make readers wait
				calls = append(calls, waitingCalls["lock"])
			}
			t.Run(row.name+"/"+kind, func(t *testing.T) {
				possible := crowd{calls, time.Hour}.busyTime(t, row.at, row.opts)
				got := crowd{calls, 200 * time.Millisecond}.busyTime(t, row.at, row.opts)
				require.Positive(t, possible)
				require.GreaterOrEqual(t, got.Seconds()/possible.Seconds(), row.share)
			})
		}
	}
}

// arrivalGap is the time between two callers. It exceeds the round trip to the far master: a denser crowd needs
// WithMaxQueue, as each turn would go to a waiter that has just left (docs/calls.md).
const arrivalGap = 13100 * time.Microsecond

// A crowd asks for one key faster than its jobs finish.
type crowd struct {
	calls []waitingCall // made in turn
	wait  time.Duration
}

// busyTime returns for how long jobs ran, once the queue had formed. Readers that work together count once.
func (c crowd) busyTime(t *testing.T, d distance, opts []redislock.Option) (busy time.Duration) {
	const work, warmUp, measured = 50 * time.Millisecond, 400 * time.Millisecond, 800 * time.Millisecond
	onSite(t, func(t *testing.T, s *site) {
		managers := []*redislock.LockManager{s.managerAt(d, opts), s.managerAt(d, opts), s.managerAt(d, opts)}
		var working atomic.Int32
		var callers sync.WaitGroup
		ctx, stop := context.WithCancel(ctx)
		job := func(call waitingCall, m *redislock.LockManager) {
			began := time.Now()
			l, err := call(ctx, m, redislock.WithWaitTimeout(c.wait))
			assert.LessOrEqual(t, time.Since(began), c.wait+extraWait)
			if err == nil {
				working.Add(1)
				time.Sleep(work)
				working.Add(-1)
				assert.NoError(t, l.Unlock())
			} else if ctx.Err() == nil {
				assert.ErrorIs(t, err, redislock.ErrNotAcquired)
			}
		}
		callers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				callers.Go(func() { job(c.calls[i%len(c.calls)], managers[i%len(managers)]) })
				time.Sleep(arrivalGap)
			}
		})
		time.Sleep(warmUp)
		for range measured / time.Millisecond {
			if time.Sleep(time.Millisecond); working.Load() > 0 {
				busy += time.Millisecond
			}
		}
		stop()
		callers.Wait()
	})
	return busy
}

// lateTurn gives a call its turn just before its wait of a second ends. It returns by how much the call exceeded the wait.
func (s *site) lateTurn(ctx context.Context, call waitingCall, d distance) (over time.Duration, _ error) {
	return s.lateTurnAfter(ctx, harness.Acquire(s.t, s.Manager, "key", maxTTL), call, d)
}

func (s *site) lateTurnAfter(ctx context.Context, holder *redislock.Lock, call waitingCall, d distance) (over time.Duration, _ error) {
	m, end := s.managerAt(d, checklist), time.Now().Add(time.Second)
	time.AfterFunc(time.Second-5*time.Millisecond, func() { assert.NoError(s.t, holder.Unlock()) })
	_, err := call(ctx, m, redislock.WithWaitTimeout(time.Second))
	return time.Since(end), err
}

func (s *site) requireTimedOut(err error) {
	s.t.Helper()
	require.ErrorIs(s.t, err, redislock.ErrNotAcquired)
	require.ErrorContains(s.t, err, "its turn did not come within 1s")
	require.NotErrorIs(s.t, err, context.DeadlineExceeded)
	require.ErrorAs(s.t, err, new(*redislock.HeldError))
	time.Sleep(time.Second)
	require.False(s.t, s.Server.Exists("key"))
}

func TestTurnThatHasComeIsKept(t *testing.T) {
	for kind, call := range waitingCalls {
		t.Run(kind, func(t *testing.T) {
			onSite(t, func(t *testing.T, s *site) {
				over, err := s.lateTurn(ctx, call, distance{replica: 30 * time.Millisecond})
				require.NoError(t, err)
				require.Positive(t, over)
			})
		})
	}
}

func TestTurnThatIsNotConfirmedEndsAsATimeout(t *testing.T) {
	for kind, call := range waitingCalls {
		for name, d := range map[string]distance{
			"too slow":    {replica: 150 * time.Millisecond},
			"unconfirmed": {replica: 30 * time.Millisecond, unconfirmed: true},
		} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				onSite(t, func(t *testing.T, s *site) {
					over, err := s.lateTurn(ctx, call, d)
					require.LessOrEqual(t, over, extraWait)
					s.requireTimedOut(err)
				})
			})
		}
	}
}

func TestContextEndsWhileATurnIsConfirmed(t *testing.T) {
	for kind, call := range waitingCalls {
		t.Run(kind, func(t *testing.T) {
			onSite(t, func(t *testing.T, s *site) {
				ctx, cancel := context.WithTimeout(ctx, time.Second+10*time.Millisecond)
				defer cancel()
				over, err := s.lateTurn(ctx, call, distance{replica: 30 * time.Millisecond})
				if kind != "several keys" { // which waits for its releases
					require.Equal(t, 10*time.Millisecond, over)
				}
				s.requireTimedOut(err)
			})
		})
	}
}

func TestLateTurnOfOneOfSeveralKeys(t *testing.T) {
	both := func(ctx context.Context, m *redislock.LockManager, opts ...redislock.LockOption) (*redislock.Lock, error) {
		l := m.LockAll(ctx, []string{"key", "second"}, maxTTL, opts...)
		return l, l.Wait().Err
	}
	t.Run("the next is taken", func(t *testing.T) {
		onSite(t, func(t *testing.T, s *site) {
			harness.Acquire(t, s.Manager, "second", maxTTL)
			over, err := s.lateTurn(ctx, both, distance{replica: 10 * time.Millisecond})
			require.LessOrEqual(t, over, extraWait)
			s.requireTimedOut(err)
		})
	})
	t.Run("the next is taken, and the master is far", func(t *testing.T) {
		onSite(t, func(t *testing.T, s *site) {
			holder := harness.Acquire(t, s.Manager, "key", maxTTL)
			harness.Acquire(t, s.Manager, "second", maxTTL)
			over, err := s.lateTurnAfter(ctx, holder, both, distance{master: 30 * time.Millisecond})
			require.LessOrEqual(t, over, extraWait)
			require.False(t, s.Server.Exists("key"), "a program that exits now leaves the key taken")
			var held *redislock.HeldError
			require.ErrorAs(t, err, &held)
			require.Equal(t, harness.ManagerID(holder), held.Info.Holders[0].ID, "the call blames itself")
		})
	})
	t.Run("the next is taken for a moment", func(t *testing.T) {
		onSite(t, func(t *testing.T, s *site) {
			other := harness.Acquire(t, s.Manager, "second", maxTTL)
			time.AfterFunc(time.Second+20*time.Millisecond, func() { assert.NoError(t, other.Unlock()) })
			_, err := s.lateTurn(ctx, both, distance{replica: 10 * time.Millisecond})
			require.NoError(t, err)
		})
	})
	t.Run("the next is confirmed too late", func(t *testing.T) {
		onSite(t, func(t *testing.T, s *site) {
			over, err := s.lateTurn(ctx, both, distance{replica: 70 * time.Millisecond})
			require.LessOrEqual(t, over, extraWait)
			s.requireTimedOut(err)
			require.False(t, s.Server.Exists("second"))
		})
	})
}

// manyKeys returns a call for "key", "second", and so many keys that sort before them that there are n in all.
func manyKeys(n int) (call waitingCall, early []string) {
	for i := range n - 2 {
		early = append(early, fmt.Sprint("early:", i))
	}
	return func(ctx context.Context, m *redislock.LockManager, opts ...redislock.LockOption) (*redislock.Lock, error) {
		l := m.LockAll(ctx, append([]string{"key", "second"}, early...), maxTTL, opts...)
		return l, l.Wait().Err
	}, early
}

// On a crowded key every turn is late, so a call that gave its turn up would never be served.
func TestLateTurnOfManyKeysIsKept(t *testing.T) {
	harness.SkipIfShort(t)
	for _, n := range []int{1000, 1001} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			onSite(t, func(t *testing.T, s *site) {
				call, _ := manyKeys(n)
				over, err := s.lateTurn(ctx, call, distance{replica: 10 * time.Millisecond})
				require.NoError(t, err)
				require.Positive(t, over)
			})
		})
	}
}

// The releases of many keys can take far longer than a round trip, so such a call gets its extra time again for them.
func TestLateTurnLeavesTimeToReleaseManyKeys(t *testing.T) {
	harness.SkipIfShort(t)
	onSite(t, func(t *testing.T, s *site) {
		call, early := manyKeys(1001)
		harness.Acquire(t, s.Manager, "second", maxTTL)
		over, err := s.lateTurn(ctx, call, distance{replica: 10 * time.Millisecond, release: 5 * time.Millisecond})
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.LessOrEqual(t, over, 2*extraWait)
		require.False(t, slices.ContainsFunc(early, s.Server.Exists), "a program that exits now leaves keys taken")
	})
}

func TestLateTurnOfManyKeysDoesNotWaitForSlowReleases(t *testing.T) {
	harness.SkipIfShort(t)
	onSite(t, func(t *testing.T, s *site) {
		call, early := manyKeys(1001)
		harness.Acquire(t, s.Manager, "second", maxTTL)
		over, err := s.lateTurn(ctx, call, distance{replica: 10 * time.Millisecond, release: 2 * extraWait})
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.Greater(t, over, extraWait, "the call had no overtime")
		require.LessOrEqual(t, over, 2*extraWait)
		require.True(t, slices.ContainsFunc(early, s.Server.Exists), "the releases were not slow")
		time.Sleep(10 * time.Second) // for the releases, which Close would not have the time for
	})
}

func TestLateTurnOfAThousandKeysFailsInTime(t *testing.T) {
	harness.SkipIfShort(t)
	onSite(t, func(t *testing.T, s *site) {
		call, _ := manyKeys(1000)
		harness.Acquire(t, s.Manager, "second", maxTTL)
		over, err := s.lateTurn(ctx, call, distance{replica: 10 * time.Millisecond, release: 5 * time.Millisecond})
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.LessOrEqual(t, over, extraWait)
	})
}
