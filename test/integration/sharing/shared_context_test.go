package sharing

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

type job = func(context.Context) error

// sideBySide runs jobs with the same context, as an errgroup does. Each begins a millisecond after the one before.
func sideBySide(jobs ...job) job {
	return func(ctx context.Context) (err error) {
		results := make(chan error)
		for _, j := range jobs {
			go func() { results <- j(ctx) }()
			time.Sleep(time.Millisecond)
		}
		for range jobs {
			err = errors.Join(err, <-results)
		}
		return err
	}
}

func TestGoroutinesThatShareAContext(t *testing.T) {
	harness.SkipIfShort(t)
	var m *redislock.LockManager
	nothing := func(context.Context) error { return nil }
	slow := func(context.Context) error { time.Sleep(10 * time.Second); return nil }
	soon := func(j job) job {
		return func(ctx context.Context) error { time.Sleep(time.Second); return j(ctx) }
	}
	do := func(key string, j job) job {
		return func(ctx context.Context) error { return m.Do(ctx, key, time.Hour, j) }
	}
	doAll := func(j job, keys ...string) job {
		return func(ctx context.Context) error { return m.DoAll(ctx, keys, time.Hour, j) }
	}
	lead := func(j job) job {
		return func(ctx context.Context) error { return m.Lead(ctx, "leader", time.Hour, j) }
	}
	acquire := func(key string, j job) job {
		return func(ctx context.Context) error {
			l, err := m.Acquire(ctx, key, time.Hour)
			if err != nil {
				return err
			}
			defer l.Unlock()
			return j(ctx)
		}
	}
	leaveLoad := func(j job) job { // the caller leaves after a second, and works on
		return func(ctx context.Context) error {
			request, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_, _ = redislock.Once(request, m, "load", time.Hour, func(context.Context) (int, bool, error) { return 0, false, nil },
				func(ctx context.Context) (int, error) { return 0, j(ctx) })
			return slow(ctx)
		}
	}
	for name, c := range map[string]struct {
		work           job
		fails, advises bool
	}{
		"jobs of a leader":                    {work: lead(sideBySide(do("a", slow), do("a", slow)))},
		"jobs of a leader with Acquire":       {work: lead(sideBySide(acquire("a", slow), acquire("a", slow)))},
		"jobs within Do":                      {work: do("outer", sideBySide(do("a", slow), do("a", slow)))},
		"jobs with several keys":              {work: do("outer", sideBySide(doAll(slow, "b", "c"), doAll(slow, "a", "b")))},
		"Acquire within each job":             {work: lead(sideBySide(do("1", acquire("a", slow)), do("2", acquire("a", slow))))},
		"a load whose caller gives up":        {work: sideBySide(do("a", leaveLoad(do("b", soon(soon(nothing))))), do("b", soon(soon(do("a", nothing)))))},
		"a cycle of two jobs":                 {work: lead(sideBySide(do("a", soon(do("b", slow))), do("b", soon(do("a", slow))))), fails: true},
		"a cycle through DoAll":               {work: lead(sideBySide(doAll(soon(do("c", slow)), "a", "b"), do("c", soon(do("a", slow))))), fails: true},
		"a leader waits for its own Acquire":  {work: lead(acquire("a", do("a", slow))), fails: true, advises: true},
		"likewise with DoAll":                 {work: lead(acquire("a", doAll(slow, "a", "b"))), fails: true, advises: true},
		"likewise through a job":              {work: lead(acquire("a", sideBySide(do("a", slow)))), fails: true, advises: true},
		"Acquire, which may be a goroutine's": {work: do("outer", acquire("a", acquire("a", slow))), fails: true, advises: true},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				m = b.Manager
				within, cancel := context.WithTimeout(ctx, time.Minute)
				defer cancel()
				err := c.work(within)
				switch {
				case !c.fails:
					require.NoError(t, err)
				case c.advises:
					require.ErrorIs(t, err, redislock.ErrDeadlock)
					require.ErrorContains(t, err, "their own Session")
				default:
					require.ErrorIs(t, err, redislock.ErrDeadlock)
					require.NotContains(t, err.Error(), "their own Session")
					require.ErrorContains(t, err, "work in the background needs a context of another Session")
				}
			})
		})
	}
}

func TestGoroutinesOfDoTakeTurnsWithinASession(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		session := m.Session(ctx)
		work := func(context.Context) error { time.Sleep(10 * time.Second); return nil }
		do := func(j job, opts ...redislock.LockOption) job {
			return func(ctx context.Context) error { return m.Do(ctx, "account", time.Hour, j, opts...) }
		}
		doAll := func(j job) job {
			return func(ctx context.Context) error { return m.DoAll(ctx, []string{"account", "other"}, time.Hour, j) }
		}
		load := func(key string, j job) job {
			return func(ctx context.Context) error {
				_, err := redislock.Once(ctx, m, key, time.Hour,
					func(context.Context) (int, bool, error) { return 0, false, nil },
					func(ctx context.Context) (int, error) { return 1, j(ctx) })
				return err
			}
		}
		get := func(j job) job {
			return func(ctx context.Context) error {
				_, err := redislock.Once(ctx, m, "found", time.Hour,
					func(ctx context.Context) (int, bool, error) { return 1, true, j(ctx) },
					func(context.Context) (int, error) { return 0, errors.New("a needless load") })
				return err
			}
		}
		withSession := func(j job) job { return func(context.Context) error { return j(session) } }
		detached := func(parent context.Context, j job) job {
			return func(ctx context.Context) error {
				ctx, cancel := redislock.FromContext(ctx).Context(parent)
				defer cancel()
				return j(ctx)
			}
		}
		acquire := func(ctx context.Context) error {
			l, err := m.Acquire(ctx, "account", time.Hour)
			return errors.Join(err, work(ctx), l.Unlock())
		}
		other := b.Another(t).Manager
		reenter := do(work, redislock.WithReentry())
		for holder, first := range map[string]job{
			"Do":                         do(work),
			"DoAll":                      doAll(work),
			"Once":                       load("account", work),
			"a re-entry":                 do(reenter),
			"a re-entry by the session":  do(withSession(reenter)),
			"the same within DoAll":      doAll(withSession(reenter)),
			"a get":                      withSession(get(do(work))),
			"a load":                     withSession(load("missing", do(work))),
			"a detached Do":              detached(ctx, do(work)),
			"Acquire in its own session": detached(m.Session(ctx), acquire),
			"another manager's session":  func(ctx context.Context) error { return do(work)(other.Session(ctx)) },
		} {
			for caller, second := range map[string]job{
				"Do":                        do(work),
				"a re-entry":                reenter,
				"a re-entry by the session": withSession(reenter),
				"a get":                     withSession(get(reenter)),
			} {
				began := time.Now()
				assert.NoError(t, m.Do(session, "job", time.Hour, sideBySide(first, second)), "%s after %s", caller, holder)
				assert.GreaterOrEqual(t, time.Since(began), 20*time.Second, "%s has worked beside %s", caller, holder)
			}
		}
	})
}

func TestNestedDoDoesNotWaitForItselfWithinASession(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		err := m.Do(m.Session(ctx), "job", time.Hour, func(outer context.Context) error {
			return m.Do(outer, "account", time.Hour, func(context.Context) error {
				_, err := m.Acquire(outer, "account", time.Hour, redislock.WithWaitTimeout(time.Minute))
				return err
			})
		})
		require.ErrorIs(t, err, redislock.ErrReentrant)
	})
}
