package sharing

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// A call that may hang keeps waiting, and is logged after ten seconds and then once a minute. Ordinary waits are not.
func TestPossibleHangsAreLogged(t *testing.T) {
	harness.SkipIfShort(t)
	const (
		own    = "a call waits for a lock of its own session"
		beside = "a call waits beside a lock of its session"
	)
	var m *redislock.LockManager
	nothing := func(context.Context) error { return nil }
	brief := func(context.Context) error { time.Sleep(time.Second); return nil }
	stay := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	do := func(key string, j job) job {
		return func(ctx context.Context) error { return m.Do(ctx, key, time.Hour, j) }
	}
	doAll := func(key string, j job) job {
		return func(ctx context.Context) error { return m.DoAll(ctx, []string{key, "z"}, time.Hour, j) }
	}
	once := func(key string, j job) job {
		return func(ctx context.Context) error {
			_, err := redislock.Once(ctx, m, key, time.Hour, func(context.Context) (int, bool, error) { return 0, false, nil },
				func(ctx context.Context) (int, error) { return 0, j(ctx) })
			return err
		}
	}
	adopt := func(key string, j job) job {
		return func(parent context.Context) error {
			l := m.Lock(ctx, key, time.Hour)
			defer l.Unlock()
			inner, cancel := l.Context(parent)
			defer cancel()
			return errors.Join(l.Wait().Err, j(inner))
		}
	}
	session := func(j job) job { return func(ctx context.Context) error { return j(m.Session(ctx)) } }
	standBy := func(ctx context.Context) error { return m.Lead(ctx, "taken", time.Hour, stay) }
	// mistaken runs j under a lock, but with the context from outside.
	mistaken := func(lock func(string, job) job, key string, j job) job {
		return func(outer context.Context) error {
			return lock(key, func(context.Context) error { return j(outer) })(outer)
		}
	}
	var turns []job
	for range 100 {
		turns = append(turns, do("a", brief))
	}
	for name, c := range map[string]struct {
		work         job
		record, keys string
	}{
		"its own key":                {do("job", mistaken(do, "a", do("a", nothing))), own, "key=a"},
		"on a helper goroutine":      {session(do("job", mistaken(do, "a", sideBySide(do("a", nothing))))), own, "key=a"},
		"one of several keys":        {do("job", mistaken(doAll, "a", doAll("a", nothing))), own, "key=a"},
		"its own load":               {do("job", mistaken(once, "a", once("a", nothing))), own, "key=a"},
		"an adopted lock":            {session(mistaken(adopt, "a", do("a", nothing))), own, "key=a"},
		"another key":                {do("job", mistaken(do, "a", do("taken", nothing))), beside, "key=taken held=a"},
		"another key in a Session":   {session(do("job", mistaken(do, "a", do("taken", nothing)))), beside, "key=taken held=a"},
		"several waits":              {do("job", mistaken(do, "a", sideBySide(do("taken", nothing), do("taken", nothing)))), beside, "key=taken held=a"},
		"beside an adopted lock":     {session(mistaken(adopt, "a", do("taken", nothing))), beside, "key=taken held=a"},
		"nested calls":               {work: session(do("job", do("a", doAll("b", do("taken", nothing)))))},
		"a sequential session":       {work: session(mistaken(do, "a", do("taken", nothing)))},
		"several keys":               {work: do("job", func(ctx context.Context) error { return m.DoAll(ctx, []string{"a", "taken"}, time.Hour, nothing) })},
		"within an adopted lock":     {work: session(adopt("a", do("taken", nothing)))},
		"goroutines that take turns": {work: do("job", sideBySide(turns...))},
		"a Session for each":         {work: do("job", sideBySide(session(do("a", stay)), session(do("a", nothing))))},
		"a standby":                  {work: do("job", sideBySide(do("a", stay), standBy))},
	} {
		t.Run(name, func(t *testing.T) {
			var log harness.LogBuffer
			harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithLogger(log.Logger())}}, func(t *testing.T, b *harness.Bubble) {
				m = b.Manager
				harness.Acquire(t, b.Another(t).Manager, "taken", time.Hour)
				within, cancel := context.WithTimeout(ctx, 90*time.Second)
				defer cancel()
				result := make(chan error, 1)
				go func() { result <- c.work(within) }()
				records := func() int { return strings.Count(log.String(), "a call waits") }
				time.Sleep(9 * time.Second)
				early := records()
				time.Sleep(3 * time.Second)
				first := records()
				require.ErrorIs(t, <-result, context.DeadlineExceeded)
				if c.record == "" {
					require.Zero(t, records(), log.String())
					return
				}
				require.Equal(t, []int{0, 1, 2}, []int{early, first, records()}, log.String())
				require.Regexp(t, c.record+".*"+c.keys, log.String())
			})
		})
	}
}
