package api

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

func (c *cache) onceWithin(d time.Duration, m *redislock.LockManager) error {
	_, err := redislock.Once(ctx, m, "entry", 10*time.Second, c.get, c.load, redislock.WithWaitTimeout(d))
	return err
}

// requireTimeouts has callers with the given timeouts ask for the entry, 1 ms apart. Each must fail with want, no earlier than
// its timeout and at most late after it.
func requireTimeouts(t *testing.T, m *redislock.LockManager, want error, late time.Duration, timeouts ...time.Duration) {
	t.Helper()
	var callers sync.WaitGroup
	for i, d := range timeouts {
		callers.Go(func() {
			began, c := time.Now(), new(cache)
			err := c.onceWithin(d, m)
			assert.ErrorIs(t, err, want, "caller %d", i)
			assert.Equal(t, want == redislock.ErrUnavailable, errors.Is(err, redislock.ErrUnavailable), "caller %d: %v", i, err)
			assert.Equal(t, want == redislock.ErrNotAcquired, errors.As(err, new(*redislock.HeldError)), "caller %d: %v", i, err)
			earliest := began.Add(d)
			if !errors.Is(err, redislock.ErrNotAcquired) { // no timeout: the manager has given up on Redis, as it does for Do
				earliest = began
			}
			assert.WithinRange(t, time.Now(), earliest, began.Add(d+late), "caller %d: %v", i, err)
			assert.Zero(t, c.loads)
		})
		time.Sleep(time.Millisecond)
	}
	callers.Wait()
}

// The first caller requests the key, and the others wait in memory: with less time, as much, and more.
var mixedTimeouts = []time.Duration{2 * time.Second, 10 * time.Millisecond, time.Second, 2 * time.Second, 2 * time.Second, 3 * time.Second}

func TestOnceTimesOutBehindALoad(t *testing.T) {
	for _, name := range []string{"own process", "other process"} {
		t.Run(name, func(t *testing.T) {
			onEachBackend(t, func(t *testing.T, p pair) {
				loader, c := p.own, &cache{takes: time.Minute}
				if name == "other process" {
					loader = p.other
				}
				loaded := begin(func() error { return c.onceWithin(time.Second, loader) })
				requireTimeouts(t, p.own, redislock.ErrNotAcquired, 100*time.Millisecond, mixedTimeouts...)
				require.NoError(t, <-loaded, "the timeout does not bound the caller's own load")
			})
		})
	}
}

func TestOnceTimesOutInAnOutage(t *testing.T) {
	for name, set := range map[string]func(*harness.Bubble, bool){
		"frozen":  func(b *harness.Bubble, on bool) { b.Frozen.Store(on) },
		"refused": func(b *harness.Bubble, on bool) { b.Refused.Store(on); b.Cut() },
	} {
		t.Run(name, func(t *testing.T) {
			onEachBackend(t, func(t *testing.T, p pair) {
				require.NoError(t, p.own.Do(ctx, "connects", time.Second, noWork))
				synctest.Wait()
				for _, way := range p.ways {
					set(way, true)
				}
				requireTimeouts(t, p.own, redislock.ErrUnavailable, 1500*time.Millisecond, mixedTimeouts...)
				for _, way := range p.ways {
					set(way, false)
				}
				time.Sleep(time.Minute) // for the cleanup
			})
		})
	}
}

func TestOnceTimesOutInTheGuardsPause(t *testing.T) {
	check := func(t *testing.T, m *redislock.LockManager) {
		requireTimeouts(t, m, redislock.ErrUnavailable, 100*time.Millisecond, mixedTimeouts...)
		first := begin(func() error { return new(cache).onceWithin(2*time.Second, m) })
		require.ErrorAs(t, new(cache).onceWithin(10*time.Millisecond, m), new(*redislock.PauseError))
		require.ErrorAs(t, <-first, new(*redislock.PauseError))
	}
	guard := redislock.WithRestartGuard(30 * time.Second)
	t.Run("queue", func(t *testing.T) {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			imitateInfo(t, b.Server, "replication", func() string { return "role:master\r\nmaster_replid:0\r\n" })
			b.Own = append(b.Own, guard)
			check(t, b.Another(t).Manager)
		})
	})
	t.Run("quorum", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			started := time.Now()
			for _, node := range q.Servers {
				imitateInfo(t, node, "server", func() string { return fmt.Sprintf("uptime_in_seconds:%d\r\n", time.Since(started)/time.Second) })
			}
			check(t, q.Process(guard).LockManager)
		})
	})
}

// imitateInfo makes a server answer for the section of INFO that the restart guard reads.
func imitateInfo(t *testing.T, s *miniredis.Miniredis, section string, text func() string) {
	conn, err := s.Dial() // with which the server begins
	require.NoError(t, err)
	require.NoError(t, conn.Close())
	s.Server().SetPreHook(func(c *server.Peer, command string, args ...string) bool {
		asked := command == "INFO" && slices.Equal(args, []string{section})
		if asked {
			c.WriteBulk(text())
		}
		return asked
	})
}

func TestOnceDeadlineInMemoryNamesItsCause(t *testing.T) {
	onEachBackend(t, func(t *testing.T, p pair) {
		blocker, c := harness.Acquire(t, p.other, "entry", time.Hour), new(cache)
		first := begin(func() error { return c.onceWithin(time.Hour, p.own) })
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := c.once(brief, p.own)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NotErrorIs(t, err, redislock.ErrUnavailable)
		require.NoError(t, blocker.Unlock())
		require.NoError(t, <-first)
	})
}

func TestOnceTimeoutSparesWaitersWithMoreTime(t *testing.T) {
	onEachBackend(t, func(t *testing.T, p pair) {
		blocker, c := harness.Acquire(t, p.other, "entry", time.Hour), new(cache)
		hasty := begin(func() error { return c.onceWithin(time.Second, p.own) })
		patient := begin(func() error { return c.onceWithin(time.Minute, p.own) })
		unlimited := begin(func() error { _, err := c.once(ctx, p.own); return err })
		require.ErrorIs(t, <-hasty, redislock.ErrNotAcquired)
		time.Sleep(time.Second)
		require.NoError(t, blocker.Unlock())
		require.NoError(t, <-patient)
		require.NoError(t, <-unlimited)
		require.Equal(t, 1, c.loads)
	})
}

func TestOnceTakesAFreeKeyHoweverShortItsTimeout(t *testing.T) {
	onEachBackend(t, func(t *testing.T, p pair) {
		for _, way := range p.ways {
			way.Delay.Store(int64(20 * time.Millisecond))
		}
		c := &cache{takes: time.Second}
		first := begin(func() error { return c.onceWithin(time.Millisecond, p.own) })
		requireTimeouts(t, p.own, redislock.ErrNotAcquired, time.Second/2, time.Millisecond)
		require.NoError(t, <-first)
	})
}

func TestOnceIsNotUnavailableAfterItsLoad(t *testing.T) {
	onEachBackend(t, func(t *testing.T, p pair) {
		c := &cache{takes: time.Second, err: redislock.ErrUnavailable}
		loader := begin(func() error { return c.onceWithin(time.Minute, p.own) })
		for _, err := range []error{c.onceWithin(time.Minute, p.own), <-loader} {
			require.ErrorContains(t, err, c.err.Error())
			require.NotErrorIs(t, err, redislock.ErrUnavailable)
		}
	})
}

func TestOnceRefusesOtherOptions(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		c := &cache{value: "stored"}
		_, err := redislock.Once(ctx, b.Manager, "entry", time.Minute, c.get, c.load, redislock.WithAutoRenew(time.Second))
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		require.ErrorContains(t, err, "Once takes no option but WithWaitTimeout")
		require.ErrorContains(t, c.onceWithin(0, b.Manager), "wait timeout is 0s")
	})
}

func TestOnceCallsGetAFewTimes(t *testing.T) {
	harness.SkipIfShort(t)
	const callers = 40
	for name, c := range map[string]struct {
		storedBy, loads int64 // which load stores the value, if any; how many there are
		blocked         bool  // the callers time out one after another
		gets            int
	}{
		"nothing is stored":  {loads: callers, gets: 3},
		"a late load stores": {storedBy: 5, loads: 5, gets: 3},
		"loaders give up":    {blocked: true, gets: 10}, // whenever the wait has grown by a quarter
	} {
		t.Run(name, func(t *testing.T) {
			onEachBackend(t, func(t *testing.T, p pair) {
				if c.blocked {
					defer harness.Acquire(t, p.other, "entry", time.Hour).Unlock()
				}
				var loads atomic.Int64
				load := func(context.Context) (int, error) { time.Sleep(10 * time.Millisecond); loads.Add(1); return 0, nil }
				var all sync.WaitGroup
				for i := range callers {
					all.Go(func() {
						gets := 0
						get := func(context.Context) (int, bool, error) {
							gets++
							time.Sleep(time.Millisecond) // so that the woken callers wait again before the next load ends
							return 0, c.storedBy > 0 && loads.Load() >= c.storedBy, nil
						}
						_, err := redislock.Once(ctx, p.own, "entry", time.Second, get, load, redislock.WithWaitTimeout(time.Duration(i+10)*time.Second))
						assert.Equal(t, c.blocked, err != nil, err)
						assert.NotErrorIs(t, err, redislock.ErrQueueFull, "only one caller requests the key")
						assert.LessOrEqual(t, gets, c.gets)
					})
					synctest.Wait()
				}
				all.Wait()
				require.Equal(t, c.loads, loads.Load())
				require.LessOrEqual(t, p.own.Stats().Acquired, uint64(c.loads+1), "a stored value is read without the lock")
			}, redislock.WithMaxQueue(1))
		})
	}
}

// Another process has stored the value, and keeps the key.
func TestOnceFindsAValueBehindATakenKey(t *testing.T) {
	for name, c := range map[string]struct {
		deadline time.Duration
		opts     []redislock.LockOption
		served   int64
	}{
		"deadline": {time.Second, nil, 9}, // all but the one that requests the key
		"timeout":  {time.Hour, []redislock.LockOption{redislock.WithWaitTimeout(time.Second)}, 10},
	} {
		t.Run(name, func(t *testing.T) {
			onEachBackend(t, func(t *testing.T, p pair) {
				defer harness.Acquire(t, p.other, "entry", time.Hour).Unlock()
				storedAt := time.Now().Add(time.Second / 2)
				get := func(context.Context) (int, bool, error) { return 1, time.Now().After(storedAt), nil }
				var served atomic.Int64
				var all sync.WaitGroup
				for range 10 {
					all.Go(func() {
						ctx, cancel := context.WithTimeout(ctx, c.deadline)
						defer cancel()
						value, _ := redislock.Once(ctx, p.own, "entry", time.Second, get, func(context.Context) (int, error) { return 0, nil }, c.opts...)
						served.Add(int64(value))
					})
					time.Sleep(10 * time.Millisecond)
				}
				all.Wait()
				require.Equal(t, c.served, served.Load())
			})
		})
	}
}

// One key covers all entries of an origin.
func TestOnceReadsTheEntriesOfOneKeySideBySide(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		const entries, callers = 5, 200
		var stored [entries]atomic.Bool
		var all sync.WaitGroup
		began := time.Now()
		for i := range callers {
			all.Go(func() {
				entry := &stored[i%entries]
				_, err := redislock.Once(ctx, b.Manager, "origin", time.Second,
					func(context.Context) (int, bool, error) { time.Sleep(time.Millisecond); return 0, entry.Load(), nil },
					func(context.Context) (int, error) { entry.Store(true); return 0, nil })
				assert.NoError(t, err)
			})
		}
		all.Wait()
		require.LessOrEqual(t, b.Manager.Stats().Acquired, uint64(2*entries))
		require.Less(t, time.Since(began), 5*entries*time.Millisecond, "a few rounds of get for each entry, not one for each caller")
	})
}

func TestOnceReturnsNoValueFromALastGetThatFails(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		harness.Acquire(t, b.Another(t).Manager, "entry", time.Hour)
		gets := 0
		get := func(context.Context) (int, bool, error) {
			if gets++; gets == 1 {
				return 0, false, nil
			}
			return 0, true, errors.New("the entry cannot be decoded")
		}
		_, err := redislock.Once(ctx, b.Manager, "entry", time.Second, get, func(context.Context) (int, error) { return 1, nil },
			redislock.WithWaitTimeout(time.Second))
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.Equal(t, 2, gets)
	})
}
