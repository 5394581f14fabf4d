package api

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

func (p pair) freeze(on bool) {
	for _, way := range p.ways {
		way.Frozen.Store(on)
	}
}

// thaw ends a freeze, and gives the manager the time to clean up.
func (p pair) thaw() {
	p.freeze(false)
	time.Sleep(time.Minute)
}

// Redis freezes during the load that ends the wait, so that its release gets no answer.
func TestOnceTellsWaitersWithoutRedis(t *testing.T) {
	broken := errors.New("backend is down")
	for name, c := range map[string]struct {
		lastLoad int64
		err      error
	}{
		"the first load stores": {1, nil},
		"the third load stores": {3, nil},
		"the load fails":        {1, broken},
	} {
		t.Run(name, func(t *testing.T) {
			onEachBackend(t, func(t *testing.T, p pair) {
				const callers = 10
				var loads, returned atomic.Int64
				var stored atomic.Bool
				ended := make(chan struct{})
				get := func(context.Context) (int, bool, error) { return 1, stored.Load(), nil }
				load := func(context.Context) (int, error) {
					if time.Sleep(time.Second); loads.Add(1) != c.lastLoad {
						return 0, nil
					}
					p.freeze(true)
					stored.Store(c.err == nil)
					close(ended)
					return 1, c.err
				}
				var all sync.WaitGroup
				for range callers {
					all.Go(func() {
						_, err := redislock.Once(ctx, p.own, "entry", time.Minute, get, load, redislock.WithWaitTimeout(5*time.Second))
						assert.Equal(t, c.err, err)
						returned.Add(1)
					})
				}
				<-ended
				synctest.Wait()
				if c.lastLoad > 1 { // the waiters have looked in vain before, so they look again only when Redis has failed them
					time.Sleep(6 * time.Second)
				}
				assert.EqualValues(t, callers-1, returned.Load(), "only the caller that has loaded waits for the release")
				p.thaw()
				all.Wait()
			})
		})
	}
}

// The second load stores only its own entry, so the caller after it looks in vain, and tells the others nothing.
func TestOnceLooksBeforeItFailsAfterALoad(t *testing.T) {
	onEachBackend(t, func(t *testing.T, p pair) {
		var stored [3]atomic.Bool
		call := func(entry int, delay time.Duration) <-chan error {
			get := func(context.Context) (int, bool, error) {
				time.Sleep(delay * time.Millisecond) // keeps the callers in this order
				return 0, stored[entry].Load(), nil
			}
			return begin(func() error {
				_, err := redislock.Once(ctx, p.own, "origin", time.Minute, get,
					func(context.Context) (int, error) {
						time.Sleep(time.Second)
						stored[entry].Store(true)
						p.freeze(stored[1].Load())
						return 0, nil
					}, redislock.WithWaitTimeout(4*time.Second-2*delay*time.Millisecond)) // the last times out first
				return err
			})
		}
		first, second, other, last := call(0, 0), call(1, 1), call(2, 50), call(1, 100)
		assert.ErrorIs(t, <-other, redislock.ErrUnavailable)
		assert.NoError(t, <-last)
		p.thaw()
		require.NoError(t, errors.Join(<-first, <-second))
	})
}

// Another caller stores the value and leaves while the first get is on its way back. Then Redis freezes.
func TestOnceLooksBeforeItFailsOnlyIfALoadHasSucceeded(t *testing.T) {
	for name, loadErr := range map[string]error{"succeeded": nil, "failed": errors.New("backend is down")} {
		t.Run(name, func(t *testing.T) {
			onEachBackend(t, func(t *testing.T, p pair) {
				c, gets := &cache{err: loadErr}, 0
				get := func(ctx context.Context) (string, bool, error) {
					if gets++; gets > 1 {
						return c.get(ctx)
					}
					require.Equal(t, loadErr, c.onceWithin(time.Second, p.own))
					p.freeze(true)
					return "", false, nil
				}
				_, err := redislock.Once(ctx, p.own, "entry", time.Minute, get, c.load, redislock.WithWaitTimeout(time.Second))
				if loadErr == nil {
					assert.NoError(t, err)
				} else {
					assert.ErrorIs(t, err, redislock.ErrUnavailable)
					assert.Equal(t, 1, gets, "get may read from the same frozen Redis")
				}
				p.thaw()
			})
		})
	}
}

// Nothing is stored. After the second load, get fails slowly.
func TestOnceWaitersDoNotQueueForAFailingGet(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		broken, began := errors.New("cache is down"), time.Now()
		var loads, failed atomic.Int64
		get := func(context.Context) (int, bool, error) {
			if loads.Load() < 2 {
				return 0, false, nil
			}
			time.Sleep(5 * time.Second)
			return 0, false, broken
		}
		load := func(context.Context) (int, error) { time.Sleep(time.Second); loads.Add(1); return 0, nil }
		var all sync.WaitGroup
		for range 10 {
			all.Go(func() {
				if _, err := redislock.Once(ctx, b.Manager, "entry", time.Minute, get, load); errors.Is(err, broken) {
					failed.Add(1)
				}
			})
		}
		all.Wait()
		require.EqualValues(t, 8, failed.Load())
		require.Equal(t, 12*time.Second, time.Since(began), "two loads, one get for all, and a last get of each")
	})
}

func TestOnceTimeoutErrorNamesTheWholeTimeout(t *testing.T) {
	onEachBackend(t, func(t *testing.T, p pair) {
		defer harness.Acquire(t, p.other, "entry", time.Hour).Unlock()
		c := new(cache)
		first := begin(func() error { return c.onceWithin(4*time.Second, p.own) })
		require.ErrorContains(t, c.onceWithin(5*time.Second, p.own), "did not come within 5s")
		require.ErrorContains(t, <-first, "did not come within 4s")
	})
}

// A sleepCounter counts how often a waiter goes to sleep, as it asks for Done each time.
type sleepCounter struct {
	context.Context
	sleeps *atomic.Int64
}

func (c sleepCounter) Done() <-chan struct{} {
	c.sleeps.Add(1)
	return c.Context.Done()
}

func TestOnceIsLinearIfNothingIsStored(t *testing.T) {
	sleepsEach := func(callers int64) int64 {
		var sleeps atomic.Int64
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			var all sync.WaitGroup
			for range callers {
				all.Go(func() {
					_, err := redislock.Once(sleepCounter{ctx, &sleeps}, b.Manager, "entry", time.Minute, new(cache).get,
						func(context.Context) (string, error) { time.Sleep(time.Millisecond); return "", nil })
					assert.NoError(t, err)
				})
			}
			all.Wait()
		})
		return sleeps.Load() / callers
	}
	few := sleepsEach(10)
	require.Positive(t, few)
	require.Less(t, sleepsEach(60), 2*few)
}
