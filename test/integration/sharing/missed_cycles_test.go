package sharing

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// One goroutine holds a key and waits for a load. The load, which another goroutine has begun, needs that key.
func TestCycleThroughOnceInASharedContextIsFound(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		within, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		once := func(ctx context.Context) error {
			_, err := redislock.Once(ctx, m, "entry", time.Hour,
				func(context.Context) (int, bool, error) { return 0, false, nil },
				func(ctx context.Context) (int, error) {
					time.Sleep(time.Second)
					return 1, m.Do(ctx, "a", time.Hour, func(context.Context) error { return nil }, redislock.WithReentry())
				})
			return err
		}
		err := m.Do(within, "job", time.Hour, sideBySide(once, func(ctx context.Context) error { return m.Do(ctx, "a", time.Hour, once) }))
		require.NoError(t, within.Err(), "%v", err)
	})
}

func TestCancelledContextOfALockHidesNoCycle(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		both := func(first, second string) job {
			return func(ctx context.Context) error {
				return m.Do(ctx, "job:"+first, time.Hour, func(ctx context.Context) error {
					l, err := m.Acquire(ctx, first, time.Hour)
					if err != nil {
						return err
					}
					defer l.Unlock()
					_, cancel := l.Context(ctx)
					cancel()
					time.Sleep(time.Second)
					l, err = m.Acquire(ctx, second, time.Hour, redislock.WithWaitTimeout(time.Minute))
					_ = l.Unlock()
					return err
				})
			}
		}
		require.ErrorIs(t, sideBySide(both("a", "b"), both("b", "a"))(ctx), redislock.ErrDeadlock)
	})
}

func TestSessionOfAnotherManagerHidesNoCycle(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m, other := b.Manager, b.Another(t).Manager
		both := func(first, second string) job {
			return func(ctx context.Context) error {
				return m.Do(ctx, first, time.Hour, func(ctx context.Context) error {
					time.Sleep(time.Second)
					return m.Do(other.Session(ctx), second, time.Hour, func(context.Context) error { return nil }, redislock.WithWaitTimeout(time.Minute))
				})
			}
		}
		require.ErrorIs(t, sideBySide(both("a", "b"), both("b", "a"))(ctx), redislock.ErrDeadlock)
	})
}

// The first lock is acquired outside any session, and Lock.Context ties it to the work that asks for the second.
func TestCycleThroughAnAdoptedLockIsFound(t *testing.T) {
	harness.SkipIfShort(t)
	var m *redislock.LockManager
	for parent, within := range map[string]func(context.Context, string, job) error{
		"no session": func(ctx context.Context, _ string, j job) error { return j(ctx) },
		"a Session":  func(ctx context.Context, _ string, j job) error { return j(m.Session(ctx)) },
		"Do":         func(ctx context.Context, key string, j job) error { return m.Do(ctx, "job:"+key, time.Hour, j) },
	} {
		for call, lock := range map[string]func(key string) *redislock.Lock{
			"Lock":    func(key string) *redislock.Lock { return m.Lock(ctx, key, time.Hour) },
			"LockAll": func(key string) *redislock.Lock { return m.LockAll(ctx, []string{key, key + "2"}, time.Hour) },
			"Acquire": func(key string) *redislock.Lock { l, _ := m.Acquire(ctx, key, time.Hour); return l },
		} {
			t.Run(call+" in "+parent, func(t *testing.T) {
				harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
					m = b.Manager
					both := func(first, second string) job {
						return func(ctx context.Context) error {
							return within(ctx, first, func(request context.Context) error {
								l := lock(first)
								defer l.Unlock()
								_, cancel := l.Context(request) // an earlier step of the work
								cancel()
								ctx, cancel := l.Context(request)
								defer cancel()
								time.Sleep(time.Second)
								return m.Do(ctx, second, time.Hour, func(context.Context) error { return nil }, redislock.WithWaitTimeout(3*time.Second))
							})
						}
					}
					require.ErrorIs(t, sideBySide(both("a", "b"), both("b", "a"))(ctx), redislock.ErrDeadlock)
				})
			})
		}
	}
}

// The lock may be another goroutine's. So the session's calls wait for it, whether or not it still has its context.
func TestSessionWaitsForAnAdoptedLock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for _, cancelled := range []bool{false, true} {
			session, l := b.Manager.Session(ctx), harness.Acquire(t, b.Manager, "key", time.Hour)
			_, cancel := l.Context(session)
			if cancelled {
				cancel()
			}
			time.AfterFunc(5*time.Second, func() { _ = l.Unlock() })
			next := b.Manager.Lock(session, "key", time.Hour, redislock.WithReentry())
			require.Equal(t, 5*time.Second, next.Wait().Waited)
			harness.Serve(t, next)
			cancel()
		}
	})
}

// A request and a background job each take a context from one lock of several keys. They are no single caller, so the
// request waits for what the job has acquired.
func TestFurtherContextOfSeveralKeysStaysOutOfTheSession(t *testing.T) {
	for name, opts := range map[string][]redislock.LockOption{"plain": nil, "WithReentry": {redislock.WithReentry()}} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				m := b.Manager
				request, all := m.Session(ctx), m.LockAll(ctx, []string{"a", "b"}, time.Hour)
				require.NoError(t, all.Wait().Err)
				defer all.Unlock()
				_, cancel := all.Context(request)
				defer cancel()
				background, cancel := all.Context(ctx)
				defer cancel()

				jobs, err := m.Acquire(background, "key", time.Hour)
				require.NoError(t, err)
				time.AfterFunc(5*time.Second, func() { _ = jobs.Unlock() })
				next := m.Lock(request, "key", time.Hour, opts...)
				require.NoError(t, next.Wait().Err)
				require.Equal(t, 5*time.Second, next.Wait().Waited)
				harness.Serve(t, next)
			})
		})
	}
}
