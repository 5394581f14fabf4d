package api

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// A cache has one entry, which is slow to make.
type cache struct {
	mu    sync.Mutex
	value string
	loads int
	takes time.Duration
	err   error // of load
}

func (c *cache) get(context.Context) (string, bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.value, c.value != "", nil
}

func (c *cache) load(ctx context.Context) (string, error) {
	c.mu.Lock()
	c.loads++
	takes := c.takes
	c.mu.Unlock()
	select {
	case <-time.After(takes):
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.value = "loaded"
	}
	return c.value, c.err
}

func (c *cache) once(ctx context.Context, m *redislock.LockManager) (string, error) {
	return redislock.Once(ctx, m, "entry", time.Second, c.get, c.load)
}

// crowd has n callers of each manager ask for the entry, and returns what they got.
func (c *cache) crowd(n int, managers ...*redislock.LockManager) (values []string, errs []error) {
	var wg sync.WaitGroup
	var mu sync.Mutex
	for _, m := range managers {
		for range n {
			wg.Go(func() {
				value, err := c.once(ctx, m)
				mu.Lock()
				defer mu.Unlock()
				values, errs = append(values, value), append(errs, err)
			})
		}
	}
	wg.Wait()
	return values, errs
}

func TestOnceLoadsOnceForAllCallers(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		c := &cache{takes: 10 * time.Second} // longer than the TTL
		start := time.Now()
		values, errs := c.crowd(20, b.Manager, b.Another(t).Manager, b.Another(t).Manager)
		for i, err := range errs {
			require.NoError(t, err)
			require.Equal(t, "loaded", values[i])
		}
		require.Len(t, errs, 60)
		require.Equal(t, 1, c.loads)
		require.WithinDuration(t, start.Add(c.takes), time.Now(), 100*time.Millisecond)
		require.False(t, b.Server.Exists("entry"))
	})
}

// Those of the same process do not each ask a backend that is down.
func TestOnceReturnsTheLoadErrorToWaiters(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		c := &cache{takes: time.Second, err: errors.New("backend is down")}
		_, errs := c.crowd(20, b.Manager, b.Another(t).Manager)
		for _, err := range errs {
			require.Equal(t, c.err, err, "not as it was")
		}
		require.Equal(t, 2, c.loads, "one of each process")
		c.err = nil
		value, err := c.once(ctx, b.Manager)
		require.NoError(t, err)
		require.Equal(t, "loaded", value)
	})
}

func TestOnceReturnsTheGetError(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		broken := errors.New("cache is down")
		c := &cache{}
		for failsAt := 1; failsAt <= 2; failsAt++ { // before the lock is held, and then
			calls := 0
			_, err := redislock.Once(ctx, b.Manager, "entry", time.Second, func(context.Context) (string, bool, error) {
				if calls++; calls == failsAt {
					return "", false, broken
				}
				return "", false, nil
			}, c.load)
			require.Equal(t, broken, err)
			require.Zero(t, c.loads)
		}
	})
}

func TestOnceRetriesAfterTheLoaderDies(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		c := &cache{takes: time.Hour}
		dying, end := context.WithCancel(ctx)
		var died sync.WaitGroup
		died.Go(func() { _, _ = c.once(dying, b.Manager) })
		synctest.Wait()
		b.Frozen.Store(true)
		c.mu.Lock()
		c.takes = 0
		c.mu.Unlock()
		start := time.Now()
		value, err := c.once(ctx, b.Another(t).Manager)
		require.NoError(t, err)
		require.Equal(t, "loaded", value)
		require.WithinDuration(t, start.Add(time.Second), time.Now(), 50*time.Millisecond)
		end()
		b.Frozen.Store(false)
		died.Wait()
		time.Sleep(time.Minute)
	})
}

// The end of a caller's context affects only that caller, whether it loads or waits.
func TestOnceCancellationAffectsOnlyItsCaller(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		c := &cache{takes: 10 * time.Second}
		var calls sync.WaitGroup
		call := func(after time.Duration) {
			calls.Go(func() {
				soon, cancel := context.WithTimeout(ctx, after)
				defer cancel()
				start := time.Now()
				_, err := c.once(soon, b.Manager)
				if !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != after {
					t.Error("after", time.Since(start), err)
				}
			})
			synctest.Wait()
		}
		call(3 * time.Second) // it loads
		call(2 * time.Second) // it waits
		value, err := c.once(ctx, b.Manager)
		require.NoError(t, err)
		require.Equal(t, "loaded", value)
		require.Equal(t, 2, c.loads)
		calls.Wait()
	})
}

// The caller may hold a lock that its context does not show, or a transaction. So no load may outlive the call.
func TestOnceReturnsOnlyAfterItsLoad(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		request, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		began, late := time.Now(), errors.New("too late")
		_, err := redislock.Once(request, b.Manager, "entry", time.Hour, new(cache).get, func(ctx context.Context) (string, error) {
			<-ctx.Done()
			time.Sleep(time.Second)
			return "", late
		})
		require.Equal(t, late, err)
		require.Equal(t, 2*time.Second, time.Since(began))
		synctest.Wait()
		require.False(t, b.Server.Exists("entry"))
	})
}

func TestOnceLogsLoadsThatADeadlineCutsShort(t *testing.T) {
	harness.SkipIfShort(t)
	var log harness.LogBuffer
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithLogger(log.Logger())}}, func(t *testing.T, b *harness.Bubble) {
		c := &cache{takes: 2 * time.Second, err: errors.New("backend is down")}
		advised := func() int { return strings.Count(log.String(), "context.WithoutCancel") }
		callWithin := func(limit time.Duration) {
			request, cancel := context.WithTimeout(ctx, limit)
			defer cancel()
			_, err := c.once(request, b.Manager)
			require.Error(t, err)
		}
		callWithin(time.Minute)
		left, leave := context.WithCancel(ctx)
		time.AfterFunc(time.Second, leave)
		_, err := c.once(left, b.Manager)
		require.ErrorIs(t, err, context.Canceled)
		require.Zero(t, advised(), "no deadline has passed")

		for range 90 {
			callWithin(time.Second)
		}
		require.Equal(t, 2, advised(), "once a minute")
		require.Contains(t, log.String(), "key=entry")
	})
}

// A load that went on could re-enter a lock under which its caller works again.
func TestOnceInASessionEndsWithItsCaller(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		session, c := b.Manager.Session(ctx), &cache{takes: 5 * time.Second}
		request, cancel := context.WithTimeout(session, time.Second)
		defer cancel()
		_, err := c.once(request, b.Manager)
		require.ErrorIs(t, err, context.DeadlineExceeded)

		parallel := make(chan error)
		time.AfterFunc(time.Second, func() { _, err := c.once(session, b.Manager); parallel <- err })
		_, err = c.once(session, b.Manager)
		require.NoError(t, err)
		require.NoError(t, <-parallel)
		require.Equal(t, 2, c.loads)
	})
}

// The waiters never held the lock, so they do not get the ErrLost of the caller that did.
func TestOnceLoadsAgainAfterALoss(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		c, first := &cache{takes: 10 * time.Second}, make(chan error, 1)
		go func() { _, err := c.once(ctx, b.Manager); first <- err }()
		time.AfterFunc(time.Second/2, func() { b.Server.Del("entry") })
		synctest.Wait()
		value, err := c.once(ctx, b.Manager)
		require.NoError(t, err)
		require.Equal(t, "loaded", value)
		require.ErrorIs(t, <-first, redislock.ErrLost)
	})
}

func TestOnceLoadPanicDoesNotBlockOthers(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		c := &cache{}
		var call sync.WaitGroup
		call.Go(func() {
			defer func() { _ = recover() }()
			_, _ = redislock.Once(ctx, b.Manager, "entry", time.Hour, c.get, func(context.Context) (string, error) {
				time.Sleep(time.Second)
				panic("in load")
			})
			t.Error("the panic was swallowed")
		})
		synctest.Wait()
		value, err := c.once(ctx, b.Manager)
		require.NoError(t, err)
		require.Equal(t, "loaded", value)
		call.Wait()
	})
}

func TestOnceWithinItsOwnLoad(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		c := &cache{}
		_, err := redislock.Once(ctx, b.Manager, "entry", time.Second, c.get, func(ctx context.Context) (string, error) {
			return c.once(ctx, b.Manager)
		})
		require.ErrorIs(t, err, redislock.ErrReentrant)

		session, cancel := context.WithTimeout(b.Manager.Session(ctx), time.Minute)
		defer cancel()
		_, err = redislock.Once(session, b.Manager, "entry", time.Second, c.get, func(context.Context) (string, error) {
			return c.once(session, b.Manager)
		})
		require.ErrorIs(t, err, redislock.ErrReentrant, "with the session's context")

		err = b.Manager.Do(session, "outer", time.Hour, func(outer context.Context) error {
			_, err := redislock.Once(outer, b.Manager, "entry", time.Second, c.get, func(context.Context) (string, error) {
				return c.once(outer, b.Manager)
			})
			return err
		})
		require.ErrorIs(t, err, redislock.ErrReentrant, "with the context of a lock around it")
	})
}

// Loads may run in parallel in one session, so one of them must not share the lock of another.
func TestOnceDoesNotReenterAParallelLoad(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		session, slow, loaded := b.Manager.Session(ctx), &cache{takes: 500 * time.Millisecond}, make(chan error, 1)
		began := time.Now()
		go func() { _, err := slow.once(session, b.Manager); loaded <- err }()
		time.Sleep(100 * time.Millisecond)
		_, err := redislock.Once(session, b.Manager, "other", time.Second, new(cache).get, func(ctx context.Context) (string, error) {
			return "", b.Manager.Do(ctx, "entry", time.Second, func(context.Context) error {
				require.GreaterOrEqual(t, time.Since(began), slow.takes)
				return nil
			}, redislock.WithReentry())
		})
		require.NoError(t, err)
		require.NoError(t, <-loaded)
	})
}

// A load that is refused because of its caller's locks says nothing about the load of another caller.
func TestOnceKeepsErrReentrantOfLoadToItsCaller(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		c, row := &cache{takes: time.Second}, harness.Acquire(t, b.Manager, "row", time.Minute)
		inside, refused := harness.InsideOf(t, row), make(chan error, 1)
		go func() {
			_, err := redislock.Once(inside, b.Manager, "entry", time.Second, c.get, func(ctx context.Context) (string, error) {
				time.Sleep(time.Second)
				return "", b.Manager.Lock(ctx, "row", time.Minute).Wait().Err
			})
			refused <- err
		}()
		synctest.Wait()
		value, err := c.once(ctx, b.Manager)
		require.NoError(t, err)
		require.Equal(t, "loaded", value)
		require.ErrorIs(t, <-refused, redislock.ErrReentrant)
	})
}

// What is wrong with a call is told at once, and not when the value is first missing.
func TestOnceArguments(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		c := &cache{value: "there"}
		for _, call := range []func() (string, error){
			func() (string, error) { return redislock.Once(ctx, b.Manager, "", time.Second, c.get, c.load) },
			func() (string, error) { return redislock.Once(ctx, b.Manager, "entry", 0, c.get, c.load) },
			func() (string, error) { return redislock.Once(ctx, b.Manager, "entry", time.Second, nil, c.load) },
			func() (string, error) { return redislock.Once(ctx, b.Manager, "entry", time.Second, c.get, nil) },
		} {
			_, err := call()
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
			require.ErrorContains(t, err, "once")
		}
	})
}

func TestOncePanicInTheClassFunctionDoesNotBlockOthers(t *testing.T) {
	first := true
	class := redislock.WithClass(func(string) string {
		if first {
			first = false
			panic("in class")
		}
		return "entry"
	})
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{class}}, func(t *testing.T, b *harness.Bubble) {
		c := &cache{}
		require.Panics(t, func() { _, _ = c.once(ctx, b.Manager) })
		within, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		_, err := c.once(within, b.Manager)
		require.NoError(t, err)
	})
}

// An earlyDeadline reports a deadline that passes just before the context ends.
type earlyDeadline struct{ context.Context }

func (c earlyDeadline) Deadline() (time.Time, bool) {
	deadline, ok := c.Context.Deadline()
	return deadline.Add(-time.Millisecond), ok
}

// A connection that was given the context's deadline often times out before the context does.
func TestOnceKeepsTheTimeoutOfALoadToItsCaller(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		request, cancel := context.WithTimeout(b.Manager.Session(ctx), time.Second)
		defer cancel()
		c := &cache{}
		var call sync.WaitGroup
		defer call.Wait()
		call.Go(func() {
			_, _ = redislock.Once(earlyDeadline{request}, b.Manager, "entry", time.Hour, c.get, func(ctx context.Context) (string, error) {
				deadline, _ := ctx.Deadline()
				time.Sleep(time.Until(deadline))
				return "", errors.New("i/o timeout")
			})
		})
		synctest.Wait()
		_, err := c.once(ctx, b.Manager)
		require.NoError(t, err)
	})
}
