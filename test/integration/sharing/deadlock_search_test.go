package sharing

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// chaseTraffic counts the messages of searches for deadlocks.
type chaseTraffic struct {
	messages atomic.Int64
	long     atomic.Int64 // those with more than ten links
}

// listen counts what is published to managers, until the returned function is called.
func (c *chaseTraffic) listen(t *testing.T, b *harness.Bubble) (stop func()) {
	sub := b.Client.PSubscribe(ctx, "redislock:notice:*")
	_, err := sub.Receive(ctx)
	require.NoError(t, err)
	go func() {
		for {
			message, err := sub.ReceiveMessage(ctx)
			if err != nil {
				return
			}
			if strings.HasPrefix(message.Payload, "chase ") {
				c.messages.Add(1)
				if strings.Count(message.Payload, `"Waiter"`) > 10 {
					c.long.Add(1)
				}
			}
		}
	}()
	return func() { require.NoError(t, sub.Close()) }
}

// Each stage reads its key and waits to write that of the next. There is no cycle, and very many ways from the first
// stage to the last.
func TestDeadlockSearchVisitsEachWaitOnce(t *testing.T) {
	harness.SkipIfShort(t)
	const stages, readers = 7, 3
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var traffic chaseTraffic
		defer traffic.listen(t, b)()
		managers := []*redislock.LockManager{b.Another(t).Manager, b.Another(t).Manager}
		var waits []*redislock.Lock
		for stage := stages - 1; stage >= 0; stage-- { // so every wait leads to older ones only
			for range readers {
				m := managers[stage%2]
				s := m.Session(ctx)
				_, err := m.TryRLock(s, fmt.Sprint(stage), time.Minute)
				require.NoError(t, err)
				if stage < stages-1 {
					waits = append(waits, m.Lock(s, fmt.Sprint(stage+1), time.Minute))
				}
				time.Sleep(time.Millisecond)
			}
		}
		time.Sleep(2 * time.Second) // each has searched once
		harness.RequireWaiting(t, waits...)
		want := 0
		for behind := range stages - 1 {
			want += readers * (1 + behind*readers) * readers // searches, waits that each passes, holders of their keys
		}
		require.EqualValues(t, want, traffic.messages.Load())
	})
}

// In a ring in which each waits for an older one, every search goes a long way.
func TestLongCycleIsFoundWithSmallMessages(t *testing.T) {
	harness.SkipIfShort(t)
	findInRing(t, 30, -1)
}

func TestLongestCycleIsFound(t *testing.T) {
	harness.SkipIfShort(t)
	findInRing(t, 100, 1)
}

// findInRing lets each of n sessions wait for the one that is step further on. The last closes the cycle.
func findInRing(t *testing.T, n, step int) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var traffic chaseTraffic
		defer traffic.listen(t, b)()
		managers := []*redislock.LockManager{b.Another(t).Manager, b.Another(t).Manager}
		var sessions []context.Context
		for i := range n {
			sessions = append(sessions, managers[i%2].Session(ctx))
			_, err := managers[i%2].Acquire(sessions[i], fmt.Sprint(i), time.Minute)
			require.NoError(t, err)
		}
		var waits []*redislock.Lock
		for i := range n {
			waits = append(waits, managers[i%2].Lock(sessions[i], fmt.Sprint((i+n+step)%n), time.Minute))
			time.Sleep(time.Millisecond)
		}
		began := time.Now()
		var found *redislock.DeadlockError
		require.ErrorAs(t, waits[n-1].Wait().Err, &found)
		require.Less(t, time.Since(began), 3*time.Second)
		require.Len(t, found.Cycle, n)
		time.Sleep(time.Second) // each has searched once
		harness.RequireWaiting(t, waits[:n-1]...)
		require.EqualValues(t, 2*(n-10), traffic.long.Load(), "two rounds of one search carry all links")
	})
}

// The wait that closes a cycle need not be its youngest.
func TestDeadlockSearchIsTakenOverByANewerWait(t *testing.T) {
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithDeadlockTimeout(0)}}, func(t *testing.T, b *harness.Bubble) {
		searches, idle := b.Another(t), b.Manager
		eager, err := redislock.NewLockManager(searches.Client)
		require.NoError(t, err)
		defer eager.Close()
		one, two := eager.Session(ctx), idle.Session(ctx)
		require.NoError(t, eager.Lock(one, "a", time.Minute).Wait().Err)
		require.NoError(t, idle.Lock(two, "b", time.Minute).Wait().Err)
		older := eager.Lock(one, "b", time.Minute)
		time.Sleep(time.Millisecond)
		require.ErrorIs(t, idle.Lock(two, "a", time.Minute).Wait().Err, redislock.ErrDeadlock)
		harness.RequireWaiting(t, older)
	})
}

func TestCycleThroughOnceInOneManager(t *testing.T) {
	type work = func(context.Context) error
	nothing := func(context.Context) error { return nil }
	later := func(d time.Duration, w work) work {
		return func(ctx context.Context) error { time.Sleep(d); return w(ctx) }
	}
	var m *redislock.LockManager
	load := func(key string, w work) work {
		return func(ctx context.Context) error {
			missing := func(context.Context) (string, bool, error) { return "", false, nil }
			_, err := redislock.Once(ctx, m, key, time.Minute, missing, func(ctx context.Context) (string, error) { return "", w(ctx) })
			return err
		}
	}
	hold := func(key string, w work) work {
		return func(ctx context.Context) error { return m.Do(ctx, key, time.Minute, w) }
	}
	inParallel := func(w work) work {
		return func(ctx context.Context) error {
			other := make(chan error)
			go func() { other <- w(ctx) }()
			return errors.Join(w(ctx), <-other)
		}
	}
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		flows  []work
		want   error
		within time.Duration
	}{
		"two loads, and callers without a lock": {[]work{
			load("a", later(10*ms, load("b", nothing))), load("b", later(20*ms, load("a", nothing))),
			later(ms, load("a", nothing)), later(ms, load("b", nothing)),
		}, redislock.ErrDeadlock, 3 * time.Second},
		"a load and a lock": {[]work{
			hold("a", later(20*ms, load("b", nothing))), load("b", later(10*ms, hold("a", nothing))),
		}, redislock.ErrDeadlock, 3 * time.Second},
		"a load for which its session waits twice": {[]work{
			load("a", inParallel(load("b", later(5*time.Second, hold("c", nothing))))),
			hold("c", later(6*time.Second, hold("b", nothing))),
		}, redislock.ErrDeadlock, 20 * time.Second},
		"its own key": {[]work{
			hold("a", later(10*ms, load("a", nothing))), later(ms, load("a", nothing)),
		}, redislock.ErrReentrant, 100 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				m = b.Manager
				within, cancel := context.WithTimeout(ctx, tt.within)
				defer cancel()
				results := make(chan error)
				for _, flow := range tt.flows {
					go func() { results <- flow(within) }()
				}
				var failures []error
				for range tt.flows {
					if err := <-results; err != nil {
						failures = append(failures, err)
					}
				}
				require.Len(t, failures, 1, "%v", errors.Join(failures...))
				require.ErrorIs(t, failures[0], tt.want)
			})
		})
	}
}

// A load fetches its parts in parallel, and two of them need the same slow entry.
func TestParallelCallsOfOnceAreNoDeadlock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		var loads atomic.Int32
		get := func(context.Context) (int32, bool, error) { n := loads.Load(); return n, n > 0, nil }
		load := func(context.Context) (int32, error) { time.Sleep(time.Minute); return loads.Add(1), nil }
		_, err := redislock.Once(ctx, b.Manager, "page", time.Minute, get, func(ctx context.Context) (int32, error) {
			results := make(chan error)
			for range 2 {
				go func() {
					_, err := redislock.Once(ctx, b.Manager, "prices", time.Minute, get, load)
					results <- err
				}()
			}
			return 0, errors.Join(<-results, <-results)
		})
		require.NoError(t, err)
		require.EqualValues(t, 1, loads.Load())
	})
}

// Two requests fetch the same two parts in parallel. Each gets to load one and waits for the other, but no load waits.
func TestParallelLoadsOfTwoSessionsAreNoDeadlock(t *testing.T) {
	harness.SkipIfShort(t)
	locked := func(m *redislock.LockManager, key string, w func(context.Context) error) func(context.Context) error {
		return func(ctx context.Context) error { return m.Do(ctx, key, time.Hour, w) }
	}
	loaded := func(m *redislock.LockManager, key string, w func(context.Context) error) func(context.Context) error {
		return func(ctx context.Context) error {
			missing := func(context.Context) (string, bool, error) { return "", false, nil }
			_, err := redislock.Once(ctx, m, key, time.Hour, missing, func(ctx context.Context) (string, error) { return "", w(ctx) })
			return err
		}
	}
	slow := func(context.Context) error { time.Sleep(time.Minute); return nil }
	for name, fetch := range map[string]func(ctx context.Context, m *redislock.LockManager, request, part string) error{
		"the same entries": func(ctx context.Context, m *redislock.LockManager, _, part string) error {
			return loaded(m, part, slow)(ctx)
		},
		"loads that take the same locks": func(ctx context.Context, m *redislock.LockManager, request, part string) error {
			return loaded(m, request+part, locked(m, part, slow))(ctx)
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				results := make(chan error)
				serve := func(m *redislock.LockManager, request, first, second string) {
					results <- m.Do(ctx, request, time.Hour, func(ctx context.Context) error {
						other := make(chan error)
						go func() { other <- fetch(ctx, m, request, first) }()
						time.Sleep(time.Millisecond)
						return errors.Join(fetch(ctx, m, request, second), <-other)
					})
				}
				go serve(b.Manager, "one", "users", "prices")
				go serve(b.Another(t).Manager, "two", "prices", "users")
				require.NoError(t, errors.Join(<-results, <-results))
			})
		})
	}
}
